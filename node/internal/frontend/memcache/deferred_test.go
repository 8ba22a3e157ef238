package memcache

import (
	"strings"
	"testing"
	"time"

	"kai/node/internal/replication/session"
	"kai/node/record"
)

// deferring defers the keys that are capitals, unless they come first, and expects their results back. The value of a
// key is the key, and is spoiled by the next Execute. The key F fails.
type deferring struct {
	t       *testing.T
	applied *[]string
	values  []byte
}

func (*deferring) Release() {}
func (*deferring) Close()   {}

func (s *deferring) Execute(ops []record.Op, results []record.Result) time.Duration {
	clear(s.values)
	s.values = make([]byte, len(ops))
	applied := ""
	for i, op := range ops {
		key, res := op.Key[0], &results[i]
		if large := key < 'a'; large && i > 0 {
			*res = record.Deferred.Result()
			res.Number = uint64(key)
			continue
		} else if large && res.Number != uint64(key) {
			s.t.Errorf("%c comes again without its size", key)
		}
		s.values[i], applied = key, applied+string(key)
		switch {
		case key == 'F':
			*res = record.Result{Status: record.Unavailable, Detail: "failed"}
		case op.Kind == record.GetAndTouch:
			*res = record.Result{Status: record.Found, Value: s.values[i : i+1]}
		default:
			*res = record.Result{Status: record.Counted, Number: uint64(key)}
		}
	}
	*s.applied = append(*s.applied, applied)
	return 0
}

func TestMutationsBehindADeferredOneAreAnsweredOnceAndInPlace(t *testing.T) {
	for _, c := range []struct{ lines, applied, replies string }{
		{"incr a 1;incr B 1;incr c 1;incr D 1;incr E 1;incr f 1;decr g 1", "acfg B D E", "97;66;99;68;69;102;103;"},
		{"incr a 1;incr B 1;incr C 1", "a B C", "97;66;67;"},
		{"gat 0 a B c;gat 0 D e", "ace B D",
			"VALUE a 0 1;a;VALUE B 0 1;B;VALUE c 0 1;c;END;VALUE D 0 1;D;VALUE e 0 1;e;END;"},
		{"gat 0 a F B c;gat 0 d E", "acd F E",
			"SERVER_ERROR unavailable (not applied): failed;VALUE d 0 1;d;VALUE E 0 1;E;END;"},
	} {
		var applied []string
		server := NewServer(Options{
			Order: OrderKey,
			Store: session.Opener(func(session.Client) session.Session { return &deferring{t: t, applied: &applied} }),
		})
		replies := strings.ReplaceAll(pipeline(server, c.lines), "\r\n", ";")
		if got := strings.Join(applied, " "); got != c.applied || replies != c.replies {
			t.Errorf("%s: applied %q, want %q; replies %q, want %q", c.lines, got, c.applied, replies, c.replies)
		}
	}
}

func TestADeferredNoreplyCommandIsExecutedOnce(t *testing.T) {
	var applied []string
	server := NewServer(Options{
		Order: OrderKey,
		Store: session.Opener(func(session.Client) session.Session { return &deferring{t: t, applied: &applied} }),
	})
	replies := pipeline(server, "incr a 1 noreply;incr B 1 noreply;incr C 1 noreply;incr d 1")
	if got := strings.Join(applied, " "); got != "ad B C" || replies != "100\r\n" {
		t.Errorf("applied %q, replies %q", got, replies)
	}
}
