package memcache

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"
)

// isCurrent reports whether the memcached at addr has all the meta flags that Kai follows. Debian's is older.
func isCurrent(t *testing.T, addr string) bool {
	var minor, patch int
	if _, err := fmt.Sscanf(talk(t, addr, "version\r\n"), "VERSION 1.%d.%d", &minor, &patch); err != nil {
		t.Fatal(err)
	}
	return minor > 6 || patch >= 45
}

var (
	metaToken = regexp.MustCompile(`( c| cas=)[1-9]\d*`)
	metaTTL   = regexp.MustCompile(`( t| exp=)\d+`)
	metaLRU   = regexp.MustCompile(` la=\d+| fetch=.* size=\d+`)
)

// normalMeta hides the tokens that servers choose, the passing of seconds, and what me says about memcached's memory.
// A token that a test chose becomes #n.
func normalMeta(s string) string {
	s = metaToken.ReplaceAllStringFunc(normal(s), func(flag string) string {
		if last, chosen := strings.CutPrefix(flag, " c900000000"); chosen && len(last) == 1 {
			return " c#" + last
		}
		return strings.TrimRight(flag, "0123456789") + "N"
	})
	s = metaTTL.ReplaceAllStringFunc(s, func(flag string) string {
		label := strings.TrimRight(flag, "0123456789")
		seconds, _ := strconv.Atoi(flag[len(label):])
		return label + strconv.Itoa((seconds+90)/100*100)
	})
	return metaLRU.ReplaceAllString(s, "")
}

// lines joins commands that are separated by semicolons.
func lines(s string) string { return strings.ReplaceAll(s, ";", "\r\n") + "\r\n" }

// metaCase is a conversation on the keys a and b, and what current memcached answers. #n is the token 9e9+n.
type metaCase struct {
	name, in, out string
	current       bool // memcached 1.6.18 answers otherwise
}

func metaCases() []metaCase {
	return []metaCase{
		{name: "no-op", in: "mn;mn", out: "MN;MN"},
		{name: "get", in: "ms a 2 F5 T100;hi;mg a;mg a v;mg a s v f t c k Oo;mg a Pp Ll u;mg b v;get a",
			out: "HD;HD;VA 2;hi;VA 2 s2 f5 t100 cN ka Oo;hi;HD;EN;VALUE a 5 2;hi;END"},
		{name: "a miss repeats the key and the opaque", in: "mg a s k Oo c", out: "EN ka Oo", current: true},
		{name: "quiet", in: "mg a q v;ms a 1 q;1;mg a q v;ms a 1 q ME Oo;2;ma a q v;md a q;mn",
			out: "VA 1;1;NS Oo;MN"},
		{name: "quiet failures", in: "md a q;ma a q;ms a 1 q C9;1;mn", out: "NF;NF;NF;MN", current: true},
		{name: "base64", in: "ms YQ== 1 b k;1;mg YQ== b k v;get a;md YQ== b k;mg a",
			out: "HD kYQ== b;VA 1 kYQ== b;1;VALUE a 0 1;1;END;HD kYQ== b;EN"},
		{name: "a key of separators", in: "ms IA0KAA== 1 b;1;mg IA0KAA== k b v;md IA0KAA== b",
			out: "HD;VA 1 kIA0KAA== b;1;HD"},
		{name: "modes", in: "ms a 1 MR;1;ms a 1 MA;1;ms a 1 ME F3;2;ms a 1 ME;x;ms a 1 MA F4;3;ms a 1 MP;1;mg a v f;" +
			"ms a 1 MR;r;ms a 1 MS;s;ms a 1 Mx;x;mg a v f",
			out: "NS;NS;HD;NS;HD;HD;VA 3 f3;123;HD;HD;CLIENT_ERROR invalid mode for ms M token;VA 1 f0;s"},
		{name: "append creates", in: "ms a 1 MA N100 F2 s;1;ms a 2 MP N900 s;23;mg a v t f",
			out: "HD s1;HD s3;VA 3 t100 f2;231", current: true},
		{name: "touch", in: "ms a 1;1;mg a t T100 v;mg a T900 t;mg a T0;mg a t;mg a T-1;mg a",
			out: "HD;VA 1 t-1;1;HD t900;HD;HD t-1;HD;EN"},
		{name: "wrong tokens", in: "ms a 1;1;ms a 1 C999999999 c;2;ms a 1 MA C999999999;2;md a C0;ma a C999999999;mg a v",
			out: "HD;EX c0;EX;EX;EX;VA 1;1"},
		{name: "chosen tokens", in: "ms a 1 E#7 c;1;ms a 1 C#6;2;ma a C#7 E#8 v;ms a 1 MA C#8 E#7;0;md a C#7;" +
			"mg a N0 E#7 c;md a I E#6;ms a 1 C#6;3;ma b N0 E#7 c",
			out: "HD c#7;EX;VA 1;2;HD;HD;HD c#7 W;HD;HD;HD c#7", current: true},
		{name: "get if changed", in: "ms a 1 E#7;1;mg a v C#7 s;mg a v C#6", out: "HD;HD s1;VA 1;1", current: true},
		{name: "vivify", in: "mg a s N100 t v;mg a N900 t v;mg a;ms a 1;1;mg a N100 t v",
			out: "VA 0 s0 t100 W;;VA 0 t100 Z;;HD Z;HD;VA 1 t-1;1"},
		{name: "a vivified key is visible behind its mg", in: "mg a;mg a N0;mg a;get a;ms a 1;1;mg a v",
			out: "EN;HD W;HD Z;VALUE a 0 0;;END;HD;VA 1;1"},
		{name: "recache", in: "ms a 1 T100;1;mg a R10;mg a T900 R500;mg a R500 T100;mg a R500;mg a R500;ms b 1;1;mg b R500",
			out: "HD;HD;HD;HD;HD W;HD Z;HD;HD"},
		{name: "invalidate", in: "ms a 1;1;md a I T100;get a;mg a v t;mg a v;md a I;mg a;ms a 1;2;mg a;md b I",
			out: "HD;HD;VALUE a 0 1;1;END;VA 1 t100 X W;1;VA 1 Z X;1;HD;HD X W;HD;HD;NF"},
		{name: "a write with an old token is stale",
			in:  "ms a 1;0;ms a 1 T100;1;ms a 1 I C1;2;mg a v t;ms a 1 I C1;3;mg a v",
			out: "HD;HD;HD;VA 1 t100 X W;2;HD;VA 1 Z X;3"},
		{name: "empty", in: "ms a 1 F3 E#7;1;md a x;mg a s f c;ms a 1;1;md a x I F4 T100;mg a s f t",
			out: "HD;HD;HD s0 f0 c#7;HD;HD;HD s0 f4 t100 X W", current: true},
		{name: "arithmetic", in: "ma a;ma a N100 J9 v t;ma a v;ma a MD D3 v c;ma a M- D99 v;ma a M+ T900 t;ma a MI v k Oo",
			out: "NF;VA 1 t100;9;VA 2;10;VA 1 cN;7;VA 1;0;HD t900;VA 1 ka Oo;2"},
		{name: "arithmetic errors", in: "ms a 1;x;ma a;ma a Mx;ma a Dx;ma a v v",
			out: "HD;CLIENT_ERROR cannot increment or decrement non-numeric value;" +
				"CLIENT_ERROR invalid mode for ma M token;CLIENT_ERROR invalid or duplicate flag;" +
				"CLIENT_ERROR invalid or duplicate flag"},
		{name: "debug", in: "me a;ms a 1 T100;1;me a", out: "EN;HD;ME a exp=100 cas=N", current: true},
		{name: "bad flags", in: "mg a v v;mg a Y;mg a Tx;mg = b;ms a 2 Cx;mn;mg a O" + strings.Repeat("o", 33),
			out: "CLIENT_ERROR duplicate flag;CLIENT_ERROR invalid flag;CLIENT_ERROR bad token in command line format;" +
				"CLIENT_ERROR error decoding key;CLIENT_ERROR bad token in command line format;" +
				"CLIENT_ERROR opaque token too long"},
		{name: "bad lines", in: "mg;md;ma;me;mg " + longKey + ";ms " + longKey + " 2;mn;ms a 2 Fx;mn",
			out: strings.Repeat(";CLIENT_ERROR bad command line format", 7)[1:], current: true},
		{name: "too many flags", in: "mg a" + strings.Repeat(" v", 19), out: "CLIENT_ERROR options flags are too long"},
		{name: "too large", in: "ms a 3000000 q;" + strings.Repeat("x", 3000000) + ";mn",
			out: "SERVER_ERROR object too large for cache;MN"},
		{name: "large", in: "ms a 70000;" + strings.Repeat("x", 70000) + ";mg a v;mn",
			out: "HD;VA 70000;" + strings.Repeat("x", 70000) + ";MN"},
	}
}

// talkMeta returns the normalized replies to in.
func talkMeta(t *testing.T, addr, in string) string {
	out, _, _ := strings.Cut(normalMeta(talkAndQuit(t, addr, in+"version\r\n", nil)), "VERSION")
	return out
}

func (c metaCase) check(t *testing.T, server, addr string) {
	t.Helper()
	talk(t, addr, "delete a\r\ndelete b\r\n")
	if got := talkMeta(t, addr, lines(strings.ReplaceAll(c.in, "#", "900000000"))); got != lines(c.out) {
		t.Errorf("%s: sent %.300q\n%9s %.500q\n     want %.500q", c.name, c.in, server, got, lines(c.out))
	}
}

func TestMetaReplies(t *testing.T) {
	for _, order := range orders {
		o := permissive(newModel())
		o.Order = order
		_, addr := start(t, o)
		for _, c := range metaCases() {
			c.check(t, "kai", addr)
		}
	}
}

func TestMetaSameAsMemcached(t *testing.T) {
	theirs, ours := memcached(t), compared(t)
	current := isCurrent(t, theirs)
	for _, c := range metaCases() {
		if c.check(t, "kai", ours); current || !c.current {
			c.check(t, "memcached", theirs)
		}
	}
}

// TestRandomMetaSameAsMemcached sends both servers the same random pipelines. {cas} stands for the token that a key has
// on that server before the pipeline.
func TestRandomMetaSameAsMemcached(t *testing.T) {
	theirs, ours := memcached(t), compared(t)
	current := isCurrent(t, theirs)
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	rnd := rand.New(rand.NewPCG(seed, 0))
	token := regexp.MustCompile(`cas=(\d+)`)
	oldMiss := regexp.MustCompile(`(?m)^EN .*\r$`)
	for round := range 300 {
		key := fmt.Sprintf("m%d-%d", seed, round/3)
		var in string
		for range 1 + rnd.IntN(12) {
			in += randomMeta(rnd, key, round/3%2 == 0, current)
		}
		send := func(addr string) string {
			cas := "18446744073709551614" // later than any token of either server
			if m := token.FindStringSubmatch(talk(t, addr, "me "+key+"\r\n")); m != nil {
				cas = m[1]
			}
			out := talkMeta(t, addr, strings.ReplaceAll(in, "{cas}", cas))
			if !current {
				out = oldMiss.ReplaceAllString(out, "EN\r")
			}
			return out
		}
		if got, want := send(ours), send(theirs); got != want {
			t.Fatalf("round %d sent %q\n     kai %q\nmemcached %q", round, in, got, want)
		}
	}
}

// randomMeta makes one command. It avoids what depends on whether memcached can change a counter in place: its padding,
// its marks, and the effect of T on ma.
func randomMeta(rnd *rand.Rand, key string, counter, current bool) string {
	pick := func(of ...string) string { return of[rnd.IntN(len(of))] }
	some := func(always, ifCurrent string) (out string) {
		if current {
			always += " " + ifCurrent
		}
		flags := strings.Fields(always)
		for _, i := range rnd.Perm(len(flags))[:rnd.IntN(min(len(flags), 6)+1)] {
			out += " " + pick(strings.Split(flags[i], "|")...)
		}
		return out
	}
	const ttl, cas = "T0|T1000|T9000", "C{cas}|C0|C18446744073709551615"
	switch n := rnd.IntN(8); {
	case counter && n < 5:
		return "ma " + key + some("N0|N1000 J5|J18446744073709551615 D7|D0 MD|M+ v t c k Oo "+cas, "q") + "\r\n"
	case counter && n == 5:
		return "ms " + key + " 2" + some("ME|MR q c "+cas, "s") + "\r\n" + pick("99", "10", "xx") + "\r\n"
	case counter && n == 6:
		return "mg " + key + some("t c f k q "+ttl, "") + "\r\n"
	case counter:
		return "md " + key + some("k Oo "+cas, "q") + "\r\n"
	case n < 4:
		return "mg " + key + some("v s t c f k q u Oo N0|N1000 R500|R5000 "+ttl, cas) + "\r\n"
	case n < 6:
		return "ms " + key + " 2" + some("ME|MR|MA|MP|MS F9 I q c k Oo "+ttl+" "+cas, "s N1000") + "\r\nab\r\n"
	case n == 6:
		return "md " + key + some("I k Oo "+ttl+" "+cas, "q x F3") + "\r\n"
	}
	return pick("gets ", "gat 1000 ", "delete ") + key + "\r\n"
}
