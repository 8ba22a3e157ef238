package admission

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/replication/quorum"
	"kai/node/internal/replication/session"
	"kai/node/record"
)

// values is a cluster that refuses mutations of large values without a grant, as a coordinator does.
type values struct {
	mu            sync.Mutex
	sizes         map[string]int
	grow          int // is added to a value whenever a mutation of it is refused, once
	reading, most int // bytes of stored values
	groups        []string
}

type valuesSession struct {
	*values
	granted func() int
}

func (v *values) controller() *Controller {
	return New(Options{
		Open:        func(client session.Client) session.Session { return valuesSession{v, client.Granted} },
		WindowBytes: 4 << 20, ReplyBytes: 8 << 20, RequestTimeout: timeout,
		Pressure: func([]byte) quorum.Pressure { return quorum.Ready },
	})
}

func (valuesSession) Release() {}
func (valuesSession) Close()   {}

func (s valuesSession) Execute(ops []record.Op, results []record.Result) time.Duration {
	s.mu.Lock()
	read, applied := 0, ""
	for i, op := range ops {
		size := s.sizes[string(op.Key)]
		if size > max(s.granted(), quorum.BulkBytes) {
			results[i] = record.Result{Status: record.Unavailable, Cause: record.NoMemory, Number: uint64(size)}
			s.sizes[string(op.Key)], s.grow = size+s.grow, 0
			continue
		}
		if results[i].Status = record.Stored; op.Kind == record.GetAndTouch {
			results[i] = record.Result{Status: record.Found, Value: zeros[:size]}
		}
		read, applied = read+size, applied+string(op.Key)
	}
	s.groups, s.reading = append(s.groups, applied), s.reading+read
	s.most = max(s.most, s.reading)
	s.mu.Unlock()
	time.Sleep(10 * time.Millisecond)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reading -= read
	return 10 * time.Millisecond
}

// mutations returns one mutation for each letter of keys.
func mutations(kind record.OpKind, keys string) (ops []record.Op) {
	for _, key := range []byte(keys) {
		ops = append(ops, record.Op{Kind: kind, Key: []byte{key}})
	}
	return ops
}

func complete(t *testing.T, s session.Session, ops []record.Op) {
	t.Helper()
	results := make([]record.Result, len(ops))
	if session.Complete(s, ops, results); outcomes(results) != strings.Repeat("+", len(ops)) {
		t.Errorf("outcomes %s", outcomes(results))
	}
}

func TestMutationsOfLargeValuesTakeTurns(t *testing.T) {
	for _, c := range []struct {
		kind       record.OpKind
		keys, want string // capitals are large
		grow       int
	}{
		{record.Touch, "aAbBc", "abc A B", 0},
		{record.Delete, "ABa", "a A B", 0},
		{record.Delete, "MNOPA", " MNO P A", 0},
		{record.AppendTo, "AAAB", " AAA B", 0},
		{record.Touch, "AAA", " A A A", 0},
		{record.AppendTo, "M", "  M", 1000},
	} {
		synctest.Test(t, func(t *testing.T) {
			v := &values{grow: c.grow, sizes: map[string]int{
				"A": mb, "B": mb, "M": 300_000, "N": 300_000, "O": 20_000, "P": 20_000,
			}}
			gate := v.controller()
			complete(t, gate.Open(session.Client{}), mutations(c.kind, c.keys))
			if got := strings.Join(v.groups, " "); got != c.want {
				t.Errorf("%s %s: applied %q, want %q", c.kind, c.keys, got, c.want)
			}
			wantIdle(t, gate)
		})
	}
}

func TestWhatMutationsReadFitsTheWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := &values{sizes: map[string]int{"A": mb}}
		gate := v.controller()
		touches := mutations(record.Touch, strings.Repeat("A", 100))
		var all sync.WaitGroup
		for range 32 {
			all.Go(func() { complete(t, gate.Open(session.Client{}), touches) })
		}
		all.Wait()
		if v.most == 0 || int64(v.most) > gate.opts.WindowBytes {
			t.Errorf("%d bytes were read at once", v.most)
		}
		wantIdle(t, gate)
	})
}

func TestTheValueOfAGatWaitsForReplyMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gate := (&values{sizes: map[string]int{"A": 4 * mb}}).controller()
		var got []string
		sessions := make([]session.Session, 3)
		for i := range sessions { // and the clients do not read
			sessions[i] = gate.Open(session.Client{})
			results, _ := execute(sessions[i], mutations(record.GetAndTouch, "AAa"))
			got = append(got, fmt.Sprint(outcomes(results), len(results[0].Value)))
		}
		if want := []string{"+d+4000000", "+d+4000000", "!d+0"}; !slices.Equal(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
		for _, s := range sessions {
			s.Release()
		}
		wantIdle(t, gate)
	})
}
