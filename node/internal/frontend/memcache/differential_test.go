package memcache

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"kai/node/internal/test/testwait"
)

// memcached starts Debian's memcached on a free port until the test ends, or skips.
func memcached(t testing.TB, args ...string) string {
	t.Helper()
	path, err := exec.LookPath("memcached")
	if err != nil {
		t.Skip("SKIPPED: memcached is not installed, so nothing is compared with it (apt-get install memcached)")
	}
	// With port -1 memcached binds a free port and writes it to this file.
	portFile := filepath.Join(t.TempDir(), "port")
	cmd := exec.Command(path, append([]string{"-l", "127.0.0.1", "-p", "-1", "-U", "0", "-u", "root"}, args...)...)
	cmd.Env = append(os.Environ(), "MEMCACHED_PORT_FILENAME="+portFile)
	if err := cmd.Start(); err != nil {
		t.Skipf("SKIPPED: memcached does not start: %v", err)
	}
	t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	var port string
	testwait.Until(t, "memcached listens", func() bool {
		text, _ := os.ReadFile(portFile)
		_, err := fmt.Sscanf(string(text), "TCP INET: %s", &port)
		return err == nil
	})
	return net.JoinHostPort("127.0.0.1", port)
}

var casNumber = regexp.MustCompile(`(?m)^(VALUE \S+ \d+ \d+) \d+\r$`)

// normal hides what must differ: cas numbers, and which three numbers the version is.
func normal(s string) string {
	s = casNumber.ReplaceAllString(s, "$1 CAS\r")
	return regexp.MustCompile(`VERSION \d+\.\d+\.\d+`).ReplaceAllString(s, "VERSION")
}

// sameAsMemcached are requests that Kai answers byte for byte as memcached 1.6.18 does. Each runs on a
// store that is empty but for its own keys. A request that memcached answers by closing is sent alone.
var sameAsMemcached = []string{
	"set a 0 0 1\r\n1\r\nget a\r\ngets a\r\nget a b a\r\n",
	"set a 4294967295 0 0\r\n\r\nget a\r\nset a 0 0 2\n12\r\nget a\n",
	"add a 0 0 1\r\n1\r\nadd a 0 0 1\r\n2\r\nreplace a 5 0 1\r\n3\r\nreplace b 0 0 1\r\n1\r\nget a b\r\n",
	"append a 0 0 1\r\n1\r\nset a 7 0 1\r\n1\r\nappend a 9 0 2\r\n23\r\nprepend a 1 0 1\r\n0\r\nget a\r\nprepend b 0 0 1\r\n1\r\n",
	"cas a 0 0 1 1\r\n1\r\nset a 0 0 1\r\n1\r\ncas a 0 0 1 0\r\n1\r\ncas a 0 0 1 18446744073709551615\r\n1\r\n",
	"cas a 0 0 1 1 noreply x\r\n", "cas a 0 0 1 noreply\r\n",
	"cas a 0 0 1 1 noreply\r\n1\r\nget a\r\n",
	"incr a 1\r\nset a 0 0 2\r\n99\r\nincr a 1\r\ndecr a 91\r\nget a\r\ndecr a 100\r\nget a\r\nincr a 18446744073709551615\r\nincr a 2\r\nget a\r\n",
	"set a 0 0 1\r\nx\r\nincr a 1\r\ndecr a 1\r\nset a 0 0 0\r\n\r\nincr a 1\r\nset a 0 0 21\r\n184467440737095516151\r\nincr a 1\r\n",
	"set a 0 0 2\r\n+5\r\nincr a 1\r\nget a\r\nset a 0 0 2\r\n-0\r\ndecr a 1\r\nget a\r\nset a 0 0 2\r\n-5\r\nincr a 1\r\nset a 0 0 1\r\n+\r\nincr a 1\r\n",
	"incr a -1\r\nincr a x\r\nincr a 18446744073709551616\r\nincr a\r\nincr a 1 2\r\nincr a 1 noreply\r\nincr a noreply\r\nincr\r\ndecr a +1\r\nincr a 1\tx\r\nincr a 1x\r\n",
	"set a 0 0 1\r\n1\r\ndelete a\r\ndelete a\r\ndelete a 0\r\ndelete a 1\r\ndelete a noreply\r\ndelete a 0 noreply\r\ndelete a noreply 0\r\ndelete a 0 1\r\ndelete\r\ndelete a 0 noreply x\r\ndelete noreply\r\n",
	"touch a 0\r\nset a 0 0 1\r\n1\r\ntouch a 0\r\ntouch a 10\r\ntouch a noreply\r\ntouch a 10 noreply\r\ntouch a x\r\ntouch a\r\ntouch a 1 2\r\ntouch a 1 2 3\r\nget a\r\ntouch a -1\r\nget a\r\n",
	"gat 0\r\ngat\r\ngat x a\r\ngat 0 a\r\nset a 0 0 1\r\n1\r\ngat 100 a b\r\ngats 0 a b\r\ngats\r\ngat -1 a\r\nget a\r\n",
	"set a 0 -1 1\r\n1\r\nget a\r\nset a 0 100 1\r\n1\r\nget a\r\nset a 0 2592001 1\r\n1\r\nget a\r\nset a 0 2000000000 1\r\n1\r\nget a\r\n",
	"set a 0 0 1 noreply\r\n1\r\nget a\r\nset a 0 0 1 nope\r\n2\r\nget a\r\nadd a 0 0 1 noreply\r\n1\r\nget a\r\n",
	"set a 0 0 2\r\nab\n\n", "set a 0 0 2\r\nabcd", "set a 0 0 -1\r\n", "set a 0 0 x\r\n", "set a 0 0\r\n",
	"set a 0 0 1 2 3\r\n", "set\r\n", "replace\r\n", "add a 0 0\r\n", "append\r\n", "prepend x\r\n",
	"set a -0 0 1\r\n1\r\nset a +5 +0 +1\r\n1\r\nget a\r\n",
	"get\r\nget \r\ngets\r\n\r\n\n \r\na\r\ng\r\na b\r\nGET a\r\nget  a  \r\n get a\r\nget a\r\r\nversion\r\r\ngets a\tb\r\nget \x01\x7f\xff\r\n",
	"get " + longKey + "\r\n", "get a " + longKey + " b\r\nversion\r\n", "gat 0 " + longKey + "\r\n", "gats 0 a " + longKey + "\r\n",
	"get " + longKey[1:] + "\r\nset " + longKey[1:] + " 0 0 1\r\n1\r\nget " + longKey[1:] + "\r\n",
	"incr " + longKey + " 1\r\ndelete " + longKey + "\r\ntouch " + longKey + " 0\r\ntouch " + longKey + " 0 noreply\r\nincr " + longKey + " 1 noreply\r\ndelete " + longKey + " noreply\r\n",
	"set a 0 0 1\r\n1\r\nget" + strings.Repeat(" a", 22) + "\r\nget" + strings.Repeat(" a", 23) + "\r\nget" + strings.Repeat(" a b", 1000) + "\r\n",
	"get " + strings.Repeat("key ", 5000) + "\r\nversion\r\n",
	strings.Repeat(" ", 90) + "get a\r\n",
	"version\r\nversion x\r\nversio\r\nversion noreply\r\n",
	"verbosity\r\nverbosity 1\r\nverbosity 1 noreply\r\nverbosity noreply\r\nverbosity x\r\nverbosity 1 2 3\r\nverbosity 1 2\r\n",
	"set a 0 0 1\r\n1\r\nflush_all\r\nget a\r\nflush_all 0\r\nflush_all noreply\r\nflush_all 0 noreply\r\nflush_all x\r\nflush_all x noreply\r\nflush_all 1 2 3\r\nflush_all -1\r\n",
	"quit\r\nversion\r\n", "version\r\nquit noreply\r\nversion\r\n", "quitx\r\n",
	"GET / HTTP/1.1\r\n\r\nversion\r\n", "POST / HTTP/1.0\r\nversion\r\n", "x HTTP/1.1\r\nget / HTTP/1.1\r\ndelete / HTTP/1.1\r\nset / HTTP/1.1\r\n", "delete HTTP/1\r\n",
	"set a 0 0 2147483647\r\n", "set a 0 0 4294967295\r\n",
	"set a 0 4294967295 1\r\n1\r\nget a\r\nset a 0 0 1\r\n1\r\ntouch a 4294963696\r\nget a\r\n",
	"set a 0 0 1\r\n1\r\ngat 4294967295 a\r\nget a\r\nset a 0 0 1\r\n1\r\nflush_all 4294967295\r\nget a\r\n",
	"stats nosuch\r\nstats noreply\r\nstats sizes\r\nstats reset\r\nstats detail\r\nstats detail on\r\nstats detail off\r\nstats detail x\r\n",
	"shutdown\r\nmz\r\nmisbehave\r\nslabs\r\nlru\r\nextstore a\r\n",
	"set a 0 0 3\r\nabc", "get a", "set a 0 0 3\r\nabc\r\nget a", "set a 0 0 1\r",
	"set a 0 0 3000000\r\n" + strings.Repeat("version\r\n", 333333) + "xxx\r\nversion\r\n",
	"set a 0 0 3000000 noreply\r\n" + strings.Repeat("x", 3000000) + "\r\nversion\r\n",
	"set a 0 0 700000\r\n" + strings.Repeat("y", 700000) + "\r\nget a a\r\nappend a 0 0 3\r\nabc\r\nget a\r\nget b\r\n",
	"set a 0 0 6\r\n\r\n\x00\xffEN\r\nget a\r\n",
}

// deviations is the table of docs/clients.md: requests that Kai answers otherwise than memcached 1.6.18, on
// purpose. The test fails when memcached's answer turns out to be the same.
var deviations = []exchange{
	{"block of a refused storage command is swallowed (as memcached since 1.6.40)",
		"set " + longKey + " 0 0 7\r\nversion\r\nversion\r\n", lineBadFormat + "VERSION\r\n"},
	{"the same with bad flags", "set a -1 0 7\r\nversion\r\n", lineBadFormat},
	{"the same with a bad cas", "cas a 0 0 7 x\r\nversion\r\n", lineBadFormat},
	{"flags beyond 32 bits are refused, not cut", "set a 4294967296 0 1\r\n1\r\n", lineBadFormat},
	{"exptime beyond 32 bits is a date, not cut", "set a 0 4297559297 1\r\n1\r\nget a\r\n",
		"STORED\r\nVALUE a 0 1\r\n1\r\nEND\r\n"},
	{"an invalid length ends the connection (as memcached 1.6.46)", "set a 0 0 -1\r\nversion\r\n", lineBadFormat},
	{"so does a wrong length", "set a 0 0 2\r\nabcd\r\nversion\r\n", lineBadChunk},
	{"also that of a refused value", "set a 0 0 3000000\r\n" + strings.Repeat("x", 3000001) + "\r\nversion\r\n",
		lineTooLarge},
	{"exptime beyond 2038 is a time, not a negative number", "set a 0 4000000000 1\r\n1\r\nget a\r\n",
		"STORED\r\nVALUE a 0 1\r\n1\r\nEND\r\n"},
	{"length beyond 32 bits is refused, not cut", "set a 0 0 4294967297\r\n1\r\n", lineBadFormat},
	{"cas without its token (as memcached 1.6.45)", "cas a 0 0 7\r\nversion\r\n", lineBadFormat},
	{"an endless line gets an error", strings.Repeat("x", 3000), lineTooLong},
	{"an endless set gets an error", "set " + strings.Repeat("x", 3000), lineTooLong},
	{"endless spaces get an error", strings.Repeat(" ", 3000), lineTooLong},
	{"a too large set keeps the old value", "set a 0 0 1\r\n1\r\nset a 0 0 3000000\r\n" + strings.Repeat("x", 3000000) + "\r\nget a\r\n",
		"STORED\r\n" + lineTooLarge + "VALUE a 0 1\r\n1\r\nEND\r\n"},
	{"a too long key in a get does not lose earlier replies", "version\r\nget a " + longKey + "\r\n", "VERSION\r\n" + lineBadFormat},
	{"an endless line does not lose earlier replies", "version\r\n" + strings.Repeat("x", 3000), "VERSION\r\n" + lineTooLong},
	{"a too large ms keeps the old value", lines("ms a 1;1;ms a 3000000;" + strings.Repeat("x", 3000000) + ";mg a"),
		"HD\r\n" + lineTooLarge + "HD\r\n"},
	{"reads are not recorded", lines("ms a 1;1;mg a;mg a h l"), lines("HD;HD;HD h0 l0")},
	{"a key is repeated as the request wrote it", lines("ms a 1;1;mg YQ== b k"), lines("HD;HD kYQ== b")},
	{"base64 reaches the longest keys", lines("mg " + strings.Repeat("a2tr", 83) + "aw== b"), lines("EN")},
	{"a longer counter stays stale", lines("ms a 1;9;md a I;ma a;mg a"), lines("HD;HD;HD;HD X W")},
	{"commands about slabs and lru", "lru mode flat\r\ncache_memlimit 64\r\nbget a\r\n", lineError + lineError + lineError},
	{"NUL is a byte of the key", "get a\x00" + longKey + "\r\n", lineBadFormat},
	{"a number that something follows is none", "set a 0 0 3\r\n1 x\r\nincr a 1\r\nset a 0 0 3\r\n1\x00x\r\nincr a 1\r\n",
		"STORED\r\nCLIENT_ERROR cannot increment or decrement non-numeric value\r\nSTORED\r\nCLIENT_ERROR cannot increment or decrement non-numeric value\r\n"},
	{"append beyond the largest value says so", "set a 0 0 700000\r\n" + strings.Repeat("y", 700000) + "\r\nappend a 0 0 700000\r\n" + strings.Repeat("y", 700000) + "\r\n",
		"STORED\r\n" + lineTooLarge},
}

// compared is what is held to memcached's answers: a server over a map, or a whole node, if there is one at KAI_COMPARED (TestSameAsMemcached of package node).
func compared(t *testing.T) string {
	if addr := os.Getenv("KAI_COMPARED"); addr != "" {
		return addr
	}
	_, addr := start(t, permissive(newModel()))
	return addr
}

func TestSameAsMemcached(t *testing.T) {
	theirs, ours := memcached(t), compared(t)
	reset := func() { // flush_all of memcached would hide what is stored within the same second
		for _, addr := range []string{ours, theirs} {
			talk(t, addr, "delete a\r\ndelete b\r\ndelete "+longKey[1:]+"\r\n")
		}
	}
	for i, in := range sameAsMemcached {
		t.Run(strconv.Itoa(i), func(t *testing.T) {
			reset()
			got, want := normal(talk(t, ours, in)), normal(talk(t, theirs, in))
			if got != want {
				t.Errorf("sent %.300q\n     kai %.500q\nmemcached %.500q", in, got, want)
			}
		})
	}
	for _, d := range deviations {
		t.Run(d.name, func(t *testing.T) {
			reset()
			got, want := normal(talk(t, ours, d.in)), normal(talk(t, theirs, d.in))
			if got != d.out {
				t.Errorf("sent %.300q\n  got %.300q\nwant %.300q", d.in, got, d.out)
			}
			if want == d.out {
				t.Errorf("no deviation: memcached answers %.300q too", want)
			}
		})
	}
}

// talkAndQuit sends in and quit, and returns all that is answered. Unlike talk it does not end its
// input: memcached then drops the replies to all but about 20 requests (reqs_per_event). The line
// breaks are for a data block that ends early. cuts are where in is cut into pieces.
func talkAndQuit(t *testing.T, addr, in string, cuts []int) string {
	nc := dial(t, addr)
	defer nc.Close()
	go func() {
		sent := 0
		for _, at := range cuts {
			io.WriteString(nc, in[sent:at])
			sent = at
			runtime.Gosched()
		}
		io.WriteString(nc, in[sent:]+"\r\n\r\n\r\nquit\r\n")
	}()
	answer, _ := io.ReadAll(nc)
	return string(answer)
}

// TestRandomSameAsMemcached sends both the same random conversations, in random pieces.
func TestRandomSameAsMemcached(t *testing.T) {
	theirs, ours := memcached(t), compared(t)
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	rnd := rand.New(rand.NewPCG(seed, 0))
	rounds := 300
	if testing.Short() {
		rounds = 50
	}
	for round := range rounds {
		in := conversation(rnd, round)
		cuts := make([]int, rnd.IntN(5)*rnd.IntN(5))
		for i := range cuts {
			cuts[i] = rnd.IntN(len(in) + 1)
		}
		slices.Sort(cuts)
		got, want := normal(talkAndQuit(t, ours, in, cuts)), normal(talkAndQuit(t, theirs, in, cuts))
		if got != want {
			t.Fatalf("round %d sent %q\n     kai %q\nmemcached %q", round, in, got, want)
		}
	}
}

// conversation makes a random sequence of requests, some of them damaged, on keys of its own.
func conversation(rnd *rand.Rand, round int) string {
	var b strings.Builder
	pick := func(of ...string) string { return of[rnd.IntN(len(of))] }
	text := func() string { return fmt.Sprintf("t%d-%d", round, rnd.IntN(3)) }
	counter := func() string { return fmt.Sprintf("c%d-%d", round, rnd.IntN(3)) }
	key := func() string { return pick(text(), counter()) }
	quiet := func() string { return pick("", "", "", " noreply", " no") }
	number := func() string {
		return pick("0", "1", "7", "12", "4096", "9223372036854775808", "18446744073709551615", "18446744073709551616", "-1", "-0", "+3", "007", "\t4", "0x10", "x", "1 ", "")
	}
	exptime := func() string {
		return pick("0", "0", "100", "+100", "-1", "-100", "2592000", "2592001", strconv.FormatInt(time.Now().Unix()+1000, 10))
	}
	for range 1 + rnd.IntN(40) {
		switch rnd.IntN(9) {
		case 0, 1, 2:
			// Text is never joined with a number: incr of the padded number would be a deviation.
			at, verb := text(), pick("set", "set", "add", "replace", "append", "prepend", "cas")
			v := pick("", "abc", "a\r\nb", "\x01\xff", strings.Repeat("z", rnd.IntN(1500))) // shorter than an endless line
			if rnd.IntN(2) == 0 {
				at, verb = counter(), pick("set", "set", "add", "replace", "cas")
				v = pick("1", "99", "18446744073709551614", "18446744073709551615", "18446744073709551616", "x", "-1", "-0", "+5", " 5", "5  ", "\t5", "007", "")
			}
			n := len(v)
			cas := ""
			if verb == "cas" {
				cas = " 999999999"
			}
			fmt.Fprintf(&b, "%s %s %d %s %d%s%s\r\n%s\r\n", verb, at, rnd.Uint32(), exptime(), n, cas, quiet(), v)
		case 3, 4:
			fmt.Fprintf(&b, "%s %s%s\r\n", pick("get", "gets", "gat "+exptime(), "gats "+exptime(), "get ", "gat"), key(), pick("", " "+key(), "  "+key()+" "))
		case 5:
			fmt.Fprintf(&b, "%s %s %s%s\r\n", pick("incr", "decr"), key(), number(), quiet())
		case 6:
			fmt.Fprintf(&b, "delete %s%s\r\n", key(), pick("", "", " 0", " noreply", " 1", " 0 noreply"))
		case 7:
			fmt.Fprintf(&b, "touch %s %s%s\r\n", key(), pick(exptime(), exptime(), "x", ""), quiet())
		case 8:
			b.WriteString(pick("version", "verbosity 1", "bogus", "", " ", "get", "mz", "stats sizes", "flush_all x", "verbosity"))
			b.WriteString(pick("\r\n", "\n"))
		}
	}
	return b.String()
}
