package admission

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/replication/quorum"
	"kai/node/internal/replication/session"
	"kai/node/record"
)

const (
	timeout = 2 * time.Second
	mb      = 1_000_000
)

// cluster is a Store that commits at a fixed rate, in order of arrival, and times out like a real one. A get's key is
// the size of its value.
type cluster struct {
	rate     int64 // bytes per second
	latency  time.Duration
	pressure atomic.Uint32
	executed atomic.Int64

	mu   sync.Mutex
	idle time.Time // when all that has arrived is committed
}

var zeros [8 << 20]byte

type clusterSession struct {
	*cluster
	meter quorum.Meter
}

func (c *cluster) Open(client session.Client) session.Session {
	return &clusterSession{cluster: c, meter: client.Meter}
}
func (s *clusterSession) Release() {}
func (s *clusterSession) Close()   {}

func (s *clusterSession) Execute(ops []record.Op, results []record.Result) time.Duration {
	var bytes int64
	for i, op := range ops {
		if op.Mutates() {
			bytes += int64(len(op.Value) + mutationBytes)
		} else if size, _ := strconv.Atoi(string(op.Key)); size < 4<<10 || s.meter.Charge(size) {
			results[i] = record.Result{Status: record.Found, Value: zeros[:size]}
		} else {
			results[i] = record.Result{Status: record.Unavailable, Cause: record.NoMemory, Number: uint64(size)}
		}
	}
	s.executed.Add(int64(len(ops)))
	took, status := s.commit(bytes)
	for i := range ops {
		if ops[i].Mutates() {
			results[i].Status = status
		}
	}
	return took
}

func (c *cluster) commit(bytes int64) (time.Duration, record.Status) {
	if bytes == 0 || c.rate == 0 {
		return 0, record.Stored
	}
	c.mu.Lock()
	c.idle = time.Now().Add(max(time.Until(c.idle), 0) + time.Duration(bytes*int64(time.Second)/c.rate))
	took := time.Until(c.idle) + c.latency
	c.mu.Unlock()
	if time.Sleep(min(took, timeout)); took > timeout {
		return timeout, record.Unknown
	}
	return took, record.Stored
}

func (c *cluster) controller() *Controller {
	return New(Options{
		Open: c.Open, WindowBytes: 4 << 20, ReplyBytes: 8 << 20, RequestTimeout: timeout,
		Pressure: func([]byte) quorum.Pressure { return quorum.Pressure(c.pressure.Load()) },
	})
}

func sets(n, size int) (ops []record.Op) {
	for range n {
		ops = append(ops, record.Op{Kind: record.Set, Key: []byte("key"), Value: zeros[:size]})
	}
	return ops
}

func gets(sizes ...int) (ops []record.Op) {
	for _, size := range sizes {
		ops = append(ops, record.Op{Kind: record.Get, Key: strconv.AppendInt(nil, int64(size), 10)})
	}
	return ops
}

func execute(s session.Session, ops []record.Op) ([]record.Result, time.Duration) {
	results := make([]record.Result, len(ops))
	return results, s.Execute(ops, results)
}

// load repeats a group on each of several connections for some time. It returns the groups stored and failed.
func load(store interface {
	Open(session.Client) session.Session
}, connections int, ops []record.Op, d time.Duration) (stored, failed int64) {
	var all sync.WaitGroup
	for range connections {
		all.Go(func() {
			s := store.Open(session.Client{})
			defer s.Close()
			for end := time.Now().Add(d); time.Now().Before(end); {
				if results, _ := execute(s, ops); results[0].Status == record.Stored {
					atomic.AddInt64(&stored, 1)
				} else {
					atomic.AddInt64(&failed, 1)
				}
			}
		})
	}
	all.Wait()
	return stored, failed
}

func wantIdle(t *testing.T, c *Controller) {
	t.Helper()
	for _, s := range c.Stats() {
		if s.Bytes != 0 || s.Waiting != 0 {
			t.Errorf("left over: %+v", s)
		}
	}
}

func TestOverloadIsSlowedAndNothingFails(t *testing.T) {
	for _, c := range []struct {
		n, size int
		rate    int64
		latency time.Duration
	}{
		{64, 100, mb / 4, time.Millisecond},
		{12, 10_000, mb, time.Millisecond},
		{1, 100_000, mb, time.Millisecond},
		{1, mb, 3 * mb, time.Millisecond},
		{1, mb, 10 * mb, time.Millisecond},
		{1, 100_000, 10 * mb, 150 * time.Millisecond}, // distant nodes need a large window
	} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ops := sets(c.n, c.size)
				_, failed := load(&cluster{rate: c.rate}, 32, ops, 10*time.Second)
				if failed == 0 && c.latency < timeout/20 {
					t.Fatal("this is no overload")
				}
				gate, began := (&cluster{rate: c.rate, latency: c.latency}).controller(), time.Now()
				stored, failed := load(gate, 32, ops, time.Minute)
				rate := float64(stored*int64(c.n*(c.size+mutationBytes))) / time.Since(began).Seconds()
				if failed > 0 || rate < 0.9*float64(c.rate) {
					t.Errorf("%d groups failed, at %.0f bytes/s", failed, rate)
				}
				wantIdle(t, gate)
			})
		})
	}
}

func TestBulkWritersDoNotStarveOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gate := (&cluster{rate: 10 * mb}).controller()
		var bulk sync.WaitGroup
		bulk.Go(func() { load(gate, 32, sets(1, mb), time.Minute) }) // the queue is 3 s long
		s := gate.Open(session.Client{})
		for _, ops := range [][]record.Op{gets(100), sets(1, 100), sets(1, 50_000), sets(64, 100)} {
			time.Sleep(5 * time.Second)
			if _, took := execute(s, ops); took > 400*time.Millisecond {
				t.Errorf("%d operations of %d bytes took %v", len(ops), len(ops[0].Value), took)
			}
		}
		bulk.Wait()
	})
}

func TestConnectionsGetEqualBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gate := (&cluster{rate: 5 * mb}).controller()
		var small, large int64
		var all sync.WaitGroup
		all.Go(func() { small, _ = load(gate, 32, sets(1, 50_000), time.Minute) })
		all.Go(func() { large, _ = load(gate, 32, sets(1, 200_000), time.Minute) })
		all.Wait()
		if ratio := float64(small*50_000) / float64(large*200_000); ratio < 0.8 || ratio > 1.25 {
			t.Errorf("%d small and %d large values were stored", small, large)
		}
	})
}

func TestBacklogHoldsBulkWritesOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const stall = 10 * time.Second
		store := &cluster{rate: 100 * mb, latency: time.Millisecond}
		gate := store.controller()
		store.pressure.Store(uint32(quorum.Backlogged))
		time.AfterFunc(stall, func() { store.pressure.Store(uint32(quorum.Ready)) })
		var all sync.WaitGroup
		all.Go(func() {
			results, took := execute(gate.Open(session.Client{}), sets(1, mb))
			if results[0].Status != record.Stored || took < stall {
				t.Errorf("a large write: %+v after %v", results[0], took)
			}
		})
		all.Go(func() {
			if stored, failed := load(gate, 1, sets(1, 4000), stall/2); failed > 0 || stored*4000 > 3*lightBytes {
				t.Errorf("a fast writer of small values stored %d, and %d failed", stored, failed)
			}
		})
		light := gate.Open(session.Client{})
		for range 500 {
			time.Sleep(10 * time.Millisecond)
			if _, took := execute(light, append(sets(1, 100), gets(100_000)...)); took > 10*time.Millisecond {
				t.Fatalf("a light client took %v", took)
			}
		}
		light.Close()
		all.Wait()
		wantIdle(t, gate)
	})
}

func TestLastingOverloadIsRefusedUnapplied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &cluster{}
		store.pressure.Store(uint32(quorum.Backlogged))
		gate := store.controller()
		refused := func(after time.Duration) {
			t.Helper()
			results, took := execute(gate.Open(session.Client{}), sets(2, mb))
			for _, r := range results {
				if r.Status != record.Unavailable || r.Cause != record.Overloaded || took != after {
					t.Errorf("%+v after %v", r, took)
				}
			}
		}
		refused(defaultMaxWait)
		ctx, stop := context.WithCancel(t.Context())
		stop()
		_ = gate.Run(ctx)
		refused(timeout)
		if s := gate.Stats()[causeBacklog]; store.executed.Load() != 0 || s.Refused != 4 {
			t.Errorf("%d operations were executed; %+v", store.executed.Load(), s)
		}
		wantIdle(t, gate)
	})
}

func TestWriteOfAClosedClientIsAdmitted(t *testing.T) {
	for _, stall := range []time.Duration{timeout / 2, 2 * timeout} {
		synctest.Test(t, func(t *testing.T) {
			store := &cluster{}
			store.pressure.Store(uint32(quorum.Backlogged))
			timer := time.AfterFunc(stall, func() { store.pressure.Store(uint32(quorum.Ready)) })
			defer timer.Stop()
			gate := store.controller()
			s := gate.Open(session.Client{Abandoned: func() bool { return true }})
			results, _ := execute(s, sets(1, mb))
			if applied := store.executed.Load() > 0; results[0].Status != record.Stored || !applied {
				t.Errorf("after a stall of %v: %+v, applied=%v", stall, results[0], applied)
			}
			wantIdle(t, gate)
		})
	}
}

func TestFullWindowRefusesInTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &cluster{rate: 1} // the disks hang
		gate := store.controller()
		_, failed := load(gate, 32, sets(1, mb), time.Second)
		if s := gate.Stats()[causeWrites]; s.Refused == 0 || s.Refused+store.executed.Load() != failed {
			t.Errorf("%d failed, %d were executed; %+v", failed, store.executed.Load(), s)
		}
		wantIdle(t, gate)
	})
}

func TestFailuresWithoutQuorumDoNotQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, began := &cluster{rate: 1}, time.Now()
		store.pressure.Store(uint32(quorum.NoQuorum))
		if load(store.controller(), 32, sets(1, mb), time.Second); time.Since(began) != timeout {
			t.Errorf("the failures took %v", time.Since(began))
		}
	})
}

func outcomes(results []record.Result) (text string) {
	for _, r := range results {
		switch {
		case r.Status != record.Unavailable:
			text += "+"
		case r.Cause == record.Deferred:
			text += "d"
		default:
			text += "!"
		}
	}
	return text
}

func TestLargeRepliesAreDeferred(t *testing.T) {
	gate := (&cluster{}).controller()
	s := gate.Open(session.Client{})
	for _, c := range []struct {
		ops  []record.Op
		want string
	}{
		{gets(10, mb, mb, mb, mb, mb, 10), "+++++dd"},
		{gets(8*mb, mb), "+d"},
		{append(gets(mb, mb, mb, mb, mb), sets(1, 10)...), "++++d+"}, // the set is applied, and is not repeated
	} {
		if results, _ := execute(s, c.ops); outcomes(results) != c.want {
			t.Errorf("got %s, want %s", outcomes(results), c.want)
		}
	}
	s.Release()
	wantIdle(t, gate)
}

func TestRepliesShareOneBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gate := (&cluster{}).controller()
		slow := []session.Session{gate.Open(session.Client{}), gate.Open(session.Client{})}
		for _, s := range slow {
			execute(s, gets(4*mb)) // and the client does not read it
		}
		s := gate.Open(session.Client{})
		if results, took := execute(s, gets(100, 20_000)); outcomes(results) != "++" || took > 0 {
			t.Errorf("small values: %s after %v", outcomes(results), took)
		}
		if results, took := execute(s, gets(mb, mb)); outcomes(results) != "!!" || took != defaultMaxWait {
			t.Errorf("without memory: %s after %v", outcomes(results), took)
		}
		time.AfterFunc(time.Second, func() {
			if !gate.Starved() {
				t.Error("a waiting get is not reported")
			}
			slow[0].Close()
		})
		if results, took := execute(s, gets(mb, mb)); outcomes(results) != "+d" || took != time.Second {
			t.Errorf("with memory that became free: %s after %v", outcomes(results), took)
		}
		s.Close()
		slow[1].Close()
		wantIdle(t, gate)
	})
}

func TestSmallGroupsTakeNoLockAndAllocateNothing(t *testing.T) {
	gate := (&cluster{}).controller()
	s, ops := gate.Open(session.Client{}), append(sets(2, 100), gets(100, 100)...)
	results := make([]record.Result, len(ops))
	for _, k := range []cause{causeWrites, causeReads, causeReplies} {
		gate.window(k).mu.Lock() // a group that took one would hang
	}
	if allocs := testing.AllocsPerRun(1000, func() { s.Execute(ops, results) }); allocs > 0 {
		t.Errorf("%v allocations", allocs)
	}
}
