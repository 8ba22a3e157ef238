package memcache

import (
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/node/internal/replication/session"
	"kai/node/record"
)

const expiryNow = 1_800_000_000

// parsedExpiries returns the seconds from now of the Expiry and NewExpiry of each operation in the input. 0 is never.
func parsedExpiries(o Options, input string) (seconds []int64) {
	store := &opRecorder{model: newModel()}
	o.Store, o.Now = store, func() time.Time { return time.Unix(expiryNow, 0) }
	playGuarded(NewServer(o), input, 1<<20)
	for _, op := range store.ops {
		for _, at := range []int64{int64(op.Expiry), int64(op.NewExpiry)} {
			if at > expired {
				at -= expiryNow
			}
			seconds = append(seconds, at)
		}
	}
	return seconds
}

// opRecorder is a Store that keeps the mutations which it is given.
type opRecorder struct {
	*model
	ops []record.Op
}

type recordedSession struct {
	session.Session
	to *opRecorder
}

func (r *opRecorder) Open(c session.Client) session.Session {
	return recordedSession{r.model.Open(c), r}
}

func (s recordedSession) Execute(ops []record.Op, results []record.Result) time.Duration {
	for _, op := range ops {
		if op.Mutates() {
			s.to.ops = append(s.to.ops, op)
		}
	}
	return s.Session.Execute(ops, results)
}

func TestMaxExpiry(t *testing.T) {
	o := guarded(t, newModel())
	o.Security.AuthOptional = true
	for _, c := range []struct {
		input            string
		limited, without []int64
	}{
		{"set k 0 0 1\r\nv\r\n", []int64{60, 0}, []int64{0, 0}},
		{"add k 0 59 1\r\nv\r\n", []int64{59, 0}, []int64{59, 0}},
		{"replace k 0 61 1 noreply\r\nv\r\n", []int64{60, 0}, []int64{61, 0}},
		{"cas k 0 1800000100 1 7\r\nv\r\n", []int64{60, 0}, []int64{100, 0}},
		{"set k 0 -1 1\r\nv\r\n", []int64{expired, 0}, []int64{expired, 0}},
		{"touch k 0\r\n", []int64{60, 0}, []int64{0, 0}},
		{"gat 0 k l\r\n", []int64{60, 0, 60, 0}, []int64{0, 0, 0, 0}},
		{"append k 0 0 1\r\nv\r\n", []int64{0, 0}, []int64{0, 0}},
		{"incr k 1\r\n", []int64{0, 0}, []int64{0, 0}},
		{"delete k\r\n", []int64{0, 0}, []int64{0, 0}},
		{"ms k 1\r\nv\r\n", []int64{60, 0}, []int64{0, 0}},
		{"ms k 1 MA N0\r\nv\r\n", []int64{0, 60}, []int64{0, 0}},
		{"mg k T0\r\n", []int64{60, 0}, []int64{0, 0}},
		{"mg k N0\r\n", []int64{0, 60}, []int64{0, 0}},
		{"ma k N90 T90\r\n", []int64{60, 60}, []int64{90, 90}},
		{"md k x\r\n", []int64{60, 0}, []int64{0, 0}},
		{"md k I T0\r\n", []int64{60, 0}, []int64{0, 0}},
		{requests(frame{opcode: opSet, key: "k", extras: words(0, 0)}), []int64{60, 0}, []int64{0, 0}},
		{requests(frame{opcode: opIncr, key: "k", extras: words(0, 1, 0, 0, 0)}), []int64{0, 60}, []int64{0, 0}},
		{setLine(session.MoveStateKey, "v"), []int64{0, 0}, []int64{0, 0}},
	} {
		for limit, want := range map[time.Duration][]int64{time.Minute: c.limited, 0: c.without} {
			o.MaxExpiry = limit
			if got := parsedExpiries(o, c.input); !slices.Equal(got, want) {
				t.Errorf("%q with a maximum of %v: got %d, want %d", c.input, limit, got, want)
			}
		}
	}
}

func TestMetaRepliesShowTheMaxExpiry(t *testing.T) {
	for request, want := range map[string]string{
		"mg k T0 t": "HD t60", "mg k T5000 t": "HD t60", "mg k T30 t": "HD t30", "ma k T0 t": "HD t60",
		"mg new N0 t": "HD t60 W", "ma new N5000 t": "HD t60",
	} {
		o := permissive(newModel())
		o.MaxExpiry, o.Now = time.Minute, func() time.Time { return time.Unix(math.MaxInt32, 0) }
		got := play(NewServer(o), []byte(setLine("k", "1")+request+"\r\n"), 1<<20)
		if got != "STORED\r\n"+want+"\r\n" {
			t.Errorf("%s: got %q, want %s", request, got, want)
		}
	}
}

func TestShorterMaxExpiryApplies(t *testing.T) {
	for _, c := range []struct {
		node time.Duration
		user string
		want int64
	}{{0, "cart pw", 120}, {time.Hour, "cart pw", 120}, {time.Minute, "cart pw", 60}, {0, "app s3cret: #x", 0}} {
		o := permissive(newModel())
		o.MaxExpiry, o.Security.Users = c.node, newUserFile(t, withLimits("expiry 2m")).Load
		if got := parsedExpiries(o, login(c.user)+setLine("cart:1", "v")); !slices.Equal(got, []int64{c.want, 0}) {
			t.Errorf("%+v: got %d", c, got)
		}
		stats := playGuarded(NewServer(o), login(c.user)+"stats\r\n", 1<<20)
		if strings.Contains(stats, "STAT kai_max_expiry ") != (c.want != 0) {
			t.Errorf("%+v: got %s", c, stats)
		}
	}
}

// A clock that is behind would make the value expire at once.
func TestMaxExpiryNeedsAConfirmedClock(t *testing.T) {
	o := permissive(newModel())
	o.MaxExpiry, o.NowChecked = time.Minute, func() bool { return false }
	for _, input := range []string{setLine("k", "v"), "ms k 1\r\nv\r\n", "gat 0 k l\r\n", "mg k N0\r\n"} {
		if got := play(NewServer(o), []byte(input), 1<<20); got != lineUnchecked {
			t.Errorf("%q: got %q", input, got)
		}
	}
}

func TestShortenedExpiriesAreCounted(t *testing.T) {
	o := permissive(newModel())
	o.MaxExpiry = time.Hour
	got := pipeline(NewServer(o), "set a 0 0 1;1;set b 0 7200 1;1;touch b 0;set c 0 60 1;1;incr a 1;get a;stats")
	if want := "STAT kai_shortened_expiries 3\r\n"; !strings.Contains(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
