package memcache

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/replication/session"
	"kai/node/record"
)

var orders = []Order{OrderBatch, OrderStrict, OrderKey}

func eachOrder(t *testing.T, test func(*testing.T, Order)) {
	for _, order := range orders {
		t.Run(order.String(), func(t *testing.T) { test(t, order) })
	}
}

// recorder is a Store for one connection that records the keys of each Execute. Each Execute takes delay, and
// overwrites the values that the previous one returned.
type recorder struct {
	modelSession
	delay  time.Duration
	groups []string
	values [][]byte
}

func newRecorder(delay time.Duration) *recorder {
	return &recorder{modelSession: modelSession{newModel()}, delay: delay}
}

func (r *recorder) Open(session.Client) session.Session { return r }

// Release spoils the values that the connection may no longer use.
func (r *recorder) Release() {
	for _, v := range r.values {
		clear(v)
	}
	r.values = nil
}

func (r *recorder) Execute(ops []record.Op, results []record.Result) time.Duration {
	r.Release()
	time.Sleep(r.delay)
	r.modelSession.Execute(ops, results)
	var keys []byte
	for i := range ops {
		keys = append(keys, ops[i].Key...)
		results[i].Value = bytes.Clone(results[i].Value)
		r.values = append(r.values, results[i].Value)
	}
	r.groups = append(r.groups, string(keys))
	return r.delay
}

// pipeline sends lines, separated by semicolons, over one connection.
func pipeline(s *Server, lines string) string {
	return play(s, []byte(strings.ReplaceAll(lines+";", ";", "\r\n")), 1<<20)
}

func TestOrderText(t *testing.T) {
	for _, want := range orders {
		var got Order
		if err := got.UnmarshalText([]byte(strings.ToUpper(want.String()) + "\r")); err != nil || got != want {
			t.Errorf("%s: got %s, %v", want, got, err)
		}
	}
	if err := new(Order).UnmarshalText([]byte("fifo")); !strings.Contains(fmt.Sprint(err), "batch, strict, key") {
		t.Errorf("an unknown order: %v", err)
	}
}

func TestConcurrentGroups(t *testing.T) {
	for _, c := range []struct{ lines, batch, strict, key string }{
		{"get a b;set c 0 0 1;1;get d", "abcd", "a b c d", "abcd"},
		{"add a 0 0 1;1;get b;set c 0 0 1;1;delete d", "a bc d", "a b c d", "abcd"},
		{"set a 0 0 1 noreply;1;set b 0 0 1;1;set c 0 0 1 noreply;1", "a b c", "a b c", "abc"},
		{"delete a;delete b;delete c noreply;delete d noreply", "[ab] c d", "[abcd]", "abcd"},
		{"incr a 1;incr b 1;decr c 1", "[ab] c", "a b c", "abc"},
		{"get a;gets b;gets c;set d 0 0 1;1", "a bc d", "a b c d", "abcd"},
		{"gat 0 a b;gats 0 c;touch d 0", "ab c d", "a b c d", "abcd"},
		{"get a;version;get b;verbosity 1 noreply;get c", "a b c", "a b c", "a b c"},
		{"incr a 1 noreply;incr b 1 noreply;get c a", "a b ca", "a b c a", "abc a"},
	} {
		for order, want := range map[Order]string{OrderBatch: c.batch, OrderStrict: c.strict, OrderKey: c.key} {
			r := newRecorder(0)
			pipeline(orderedServer(r, order), c.lines)
			if got := strings.Join(r.groups, " "); got != want {
				t.Errorf("%s, %s: groups %q, want %q", c.lines, order, got, want)
			}
		}
	}
}

// Every noreply command is tried, however long the pipeline takes and whatever timed out before it. The command with
// the unknown outcome is not repeated.
func TestNoreplyIsNeverDroppedForWaiting(t *testing.T) {
	eachOrder(t, func(t *testing.T, order Order) {
		synctest.Test(t, func(t *testing.T) {
			r, tries := newRecorder(2*time.Second), 0
			r.fail = func(op *record.Op) (record.Result, bool) {
				if op.Kind == record.Decr {
					tries++
				}
				return record.Result{Status: record.Unknown}, op.Kind == record.Decr
			}
			s := NewServer(Options{Store: r, Order: order})
			got := pipeline(s, "set n 0 0 1;0;decr n 1 noreply;"+strings.Repeat("incr n 1 noreply;", 3000)+"incr n 0")
			if got != "STORED\r\n3000\r\n" || tries != 1 {
				t.Errorf("got %q; the unknown outcome was tried %d times", got, tries)
			}
			wantRefusals(t, s, map[string]uint64{"noreply_failed": 1})
		})
	})
}

func TestNoreplySurvivesShortOutage(t *testing.T) {
	eachOrder(t, func(t *testing.T, order Order) {
		synctest.Test(t, func(t *testing.T) {
			r, began := newRecorder(0), time.Now()
			r.fail = func(op *record.Op) (record.Result, bool) {
				down := string(op.Value) == "1" && time.Since(began) < 3*time.Second
				return record.Result{Status: record.Unavailable}, down
			}
			s := NewServer(Options{Store: r, Order: order})
			got := pipeline(s, "set b 0 0 1;b;get b;set a 0 0 1 noreply;1;append a 0 0 1 noreply;2;get a")
			if want := "STORED\r\nVALUE b 0 1\r\nb\r\nEND\r\nVALUE a 0 2\r\n12\r\nEND\r\n"; got != want {
				t.Errorf("got %q, want %q", got, want)
			}
			wantRefusals(t, s, nil)
		})
	})
}

func TestLongOutageDelaysNoreplyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, began := newModel(), time.Now()
		m.fail = func(*record.Op) (record.Result, bool) { return record.Result{Status: record.Unavailable}, true }
		s := NewServer(Options{Store: m})
		if got := pipeline(s, strings.Repeat("delete a noreply;", 500)+"quit"); got != "" {
			t.Errorf("got %q", got)
		}
		if took := time.Since(began); took != retryFor {
			t.Errorf("took %s, want %s", took, retryFor)
		}
		wantRefusals(t, s, map[string]uint64{"noreply_failed": 500})
	})
}

func TestRepliesFailFastAfterTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRecorder(2 * time.Second)
		r.fail = func(op *record.Op) (record.Result, bool) {
			return record.Result{Status: record.Unknown}, op.Kind == record.Incr
		}
		got := pipeline(NewServer(Options{Store: r}), "incr a 1;delete b;delete c noreply;get d e")
		want := "SERVER_ERROR timeout (outcome unknown)\r\n" +
			strings.Repeat("SERVER_ERROR unavailable (not applied): "+detailBehind+"\r\n", 2)
		if tried := strings.Join(r.groups, " "); got != want || tried != "a c" {
			t.Errorf("got %q after trying %q", got, tried)
		}
	})
}

// A client closes its socket while nearly all of its pipeline still waits, with or without replies to come.
func TestNoreplyOutlivesItsClient(t *testing.T) {
	eachOrder(t, func(t *testing.T, order Order) {
		for _, between := range []string{"", "get n\r\n"} {
			m, closed := newModel(), make(chan struct{})
			g := gate{m, make(chan struct{}, 3000), closed}
			_, addr := start(t, Options{Store: weary{g}, Order: order})
			nc := dial(t, addr)
			io.WriteString(nc, "set n 0 0 1 noreply\r\n0\r\n"+strings.Repeat("incr n 1 noreply\r\n"+between, 1000))
			nc.Close()
			close(closed)
			m.waitClosed(t)
			if got := string(m.records["n"].Value); got != "1000" {
				t.Errorf("with %q between them, %s of 1000 increments were applied", between, got)
			}
		}
	})
}

// A stopping server works off a noreply pipeline that takes longer than lastFor.
func TestDrainFinishesNoreplyPipeline(t *testing.T) {
	m, started := newModel(), make(chan struct{})
	m.fail = func(op *record.Op) (record.Result, bool) {
		switch op.Kind {
		case record.Set:
			close(started)
			time.Sleep(lastFor / 10)
		case record.Touch:
			time.Sleep(lastFor * 11 / 10)
		}
		return record.Result{}, false
	}
	addr, stop, done := serving(t, Options{Store: m, DrainTimeout: time.Minute})
	nc, incrs := dial(t, addr), strings.Repeat("incr n 1 noreply\r\n", 1200) // more than one read
	io.WriteString(nc, "set n 0 0 1 noreply\r\n0\r\n"+incrs+"touch n 0 noreply\r\n"+incrs+"incr n 0\r\n")
	<-started
	stop()
	expect(t, nc, "2400\r\n")
	reset(t, nc)
	<-done
}

// orderedRecorder is a recorder that obeys session.Client.InOrder, and shows such groups in brackets.
type orderedRecorder struct {
	*recorder
	inOrder func() bool
}

func (orderedRecorder) Release() {}

func (r orderedRecorder) Execute(ops []record.Op, results []record.Result) time.Duration {
	if !r.inOrder() {
		return r.recorder.Execute(ops, results)
	}
	first, n := len(r.groups), 0
	for n < len(ops) && (n == 0 || results[n-1].Status != record.Unavailable) {
		r.recorder.Execute(ops[n:n+1], results[n:n+1])
		n++
	}
	session.Refuse(results[n:], record.Deferred)
	r.groups = append(r.groups[:first], "["+strings.Join(r.groups[first:], "")+"]")
	return 0
}

func orderedServer(r *recorder, order Order) *Server {
	return NewServer(Options{
		Order: order,
		Store: session.Opener(func(client session.Client) session.Session {
			return orderedRecorder{r, client.InOrder}
		}),
	})
}

func TestOrderedGroups(t *testing.T) {
	const quiet = "delete a noreply;incr b 1 noreply;ms c 1 q;1;set a 0 0 1 noreply;1"
	for _, c := range []struct {
		lines string
		order Order
		want  string
	}{
		{quiet + ";set d 0 0 1;1;get e", OrderBatch, "[abca] de"},
		{quiet + ";set d 0 0 1;1;get e", OrderStrict, "[abcad] e"},
		{quiet, OrderKey, "abc a"},
		{strings.Repeat("append a 0 0 1 noreply;1;", 4) + "get a", OrderKey, "[aaaa] a"},
		{quiet + ";mn;" + quiet, OrderBatch, "[abca] [abca]"},
		{"delete a noreply;delete b noreply;delete c noreply;get d", OrderBatch, "a b c d"},
		{"delete a;delete b;delete c;delete d", OrderBatch, "[abcd]"},
		{"delete a;delete b;delete c;delete d", OrderKey, "abcd"},
		{"get a;ms b 1;1;get c d", OrderBatch, "abcd"},
		{"get a;ms b 1;1;get c;set d 0 0 1;1;get e", OrderBatch, "[bd] ace"},
		{"ms a 1;1;get b;ms c 1;1;ms d 1;1;get a;ms e 1;1;ms b 1;1", OrderBatch, "[acde] ba b"},
		{"gat 0 a b c d", OrderBatch, "abcd"},
		{"gat 0 a b c d", OrderStrict, "a b c d"},
	} {
		r := newRecorder(0)
		pipeline(orderedServer(r, c.order), c.lines)
		if got := strings.Join(r.groups, " "); got != c.want {
			t.Errorf("%s, %s: groups %q, want %q", c.lines, c.order, got, c.want)
		}
	}
}

func TestNoreplyIsRetriedInItsPlaceInAnOrderedGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, failures := newRecorder(0), 2
		r.fail = func(op *record.Op) (record.Result, bool) {
			if string(op.Key) == "c" {
				failures--
			}
			return record.Result{Status: record.Unavailable}, string(op.Key) == "c" && failures >= 0
		}
		var lines string
		for _, key := range "abcdefg" {
			lines += "delete " + string(key) + " noreply;"
		}
		pipeline(orderedServer(r, OrderBatch), lines+"version")
		if got, want := strings.Join(r.groups, " "), "[abc] c c [defg]"; got != want {
			t.Errorf("groups %q, want %q", got, want)
		}
	})
}

// A write that fails ends its ordered group. Every command still gets its own reply, and each key keeps its order.
func TestWritesOfABatchKeepTheirOrderAroundAFailure(t *testing.T) {
	r := newRecorder(0)
	r.fail = func(op *record.Op) (record.Result, bool) {
		return record.Result{Status: record.Unavailable}, string(op.Key) == "c"
	}
	got := pipeline(orderedServer(r, OrderBatch),
		"set a 0 0 1;1;get a b;set c 0 0 1;2;get d;set e 0 0 1;3;set f 0 0 1;4;get e;set e 0 0 1;5;get e")
	want := "STORED;VALUE a 0 1;1;END;SERVER_ERROR unavailable (not applied);END;STORED;STORED;VALUE e 0 1;3;END;" +
		"STORED;VALUE e 0 1;5;END;"
	if got = strings.ReplaceAll(got, "\r\n", ";"); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if got, want := strings.Join(r.groups, " "), "[ac] ab [ef] de ee"; got != want {
		t.Errorf("groups %q, want %q", got, want)
	}
}
