package hotkeys

import (
	"fmt"
	"math"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"kai/node/record"
)

// client is one session of a running sampler.
type client struct {
	*Sampler
	countdown Countdown
}

func withClient(t *testing.T, test func(*testing.T, *client)) {
	synctest.Test(t, func(t *testing.T) {
		c := &client{Sampler: New()}
		go c.Run(t.Context())
		test(t, c)
	})
}

var zeros = make([]byte, 1<<20)

func (c *client) do(op record.Op, result record.Result) {
	c.Observe(&c.countdown, []record.Op{op}, []record.Result{result})
}

func (c *client) get(key string, size int) {
	c.do(record.Op{Key: []byte(key)}, record.Result{Status: record.Found, Value: zeros[:size]})
}

func (c *client) set(key string, size int) {
	c.do(record.Op{Kind: record.Set, Key: []byte(key), Value: zeros[:size]}, record.Result{Status: record.Stored})
}

func (c *client) largest(limit int) (sizes map[string]int) {
	sizes = map[string]int{}
	for _, l := range c.Report(limit).Large {
		sizes[string(l.Key)] = l.Bytes
	}
	return sizes
}

// near allows for more than six standard deviations in these tests.
func near(got, want float64) bool { return math.Abs(got-want) < 0.3*want }

func TestRatesOfHotKeysAmongManyColdOnes(t *testing.T) {
	withClient(t, func(t *testing.T, c *client) {
		// The pattern repeats after 16 requests, so a fixed stride would see only one of its keys.
		for i := range 20 * 2000 {
			for range 4 {
				c.get("read", 10)
			}
			c.set("written", 10)
			c.set("written", 10)
			for j := range 10 {
				c.get(fmt.Sprint("cold", i, j), 10)
			}
			if i%200 == 0 {
				time.Sleep(100 * time.Millisecond)
			}
		}
		r := c.Report(3)
		if h := r.Hot[0]; string(h.Key) != "read" || !near(h.Reads, 8000) || h.Writes != 0 {
			t.Errorf("the hottest key is %q with %+v, want 8000 reads a second", h.Key, h)
		}
		if h := r.Hot[1]; string(h.Key) != "written" || !near(h.Writes, 4000) || h.Reads != 0 {
			t.Errorf("the second key is %q with %+v, want 4000 writes a second", h.Key, h)
		}
		if !near(r.Rate, 32000) || r.Hot[2].Reads > 200 || r.Stride <= minStride {
			t.Errorf("total rate %.0f, rate of a cold key %.0f, stride %d", r.Rate, r.Hot[2].Reads, r.Stride)
		}
		time.Sleep(2 * Window)
		if later := c.Report(1); later.Hot[0].Reads > 1000 || later.Stride != minStride {
			t.Errorf("after two idle minutes: %+v", later)
		}
		time.Sleep(LargeWindow)
		if later := c.Report(1); len(later.Hot)+len(later.Large) > 0 {
			t.Errorf("keys are still listed: %+v", later)
		}
	})
}

func TestConnectionsOfOneRequestAreSampled(t *testing.T) {
	withClient(t, func(t *testing.T, c *client) {
		for range 10_000 {
			c.countdown = Countdown{}
			c.get("key", 1)
		}
		if r := c.Report(1); !near(r.Rate, 10_000) {
			t.Errorf("the rate is %.0f, want 10000", r.Rate)
		}
	})
}

func TestARareLargeValueIsNeverMissed(t *testing.T) {
	withClient(t, func(t *testing.T, c *client) {
		for i := range 5000 {
			c.set(fmt.Sprint("medium", i), LargeBytes+i)
		}
		c.set("written once", 500_000)
		c.get("read once", 400_000)
		c.do(record.Op{Kind: record.Add, Key: []byte("refused"), Value: zeros}, record.Result{Status: record.NotStored})
		time.Sleep(LargeWindow / 2)
		if got := c.largest(3); got["written once"] != 500_000 || got["read once"] != 400_000 ||
			got["medium4999"] != LargeBytes+4999 {
			t.Errorf("the largest keys are %v", got)
		}
		c.set("smaller, but later", LargeBytes)
		if got := c.largest(2 * periodKeys); got["smaller, but later"] != LargeBytes {
			t.Error("values of an earlier minute kept a key out")
		}
	})
}

func TestCorrectSparesAKeyThatWasUsedSince(t *testing.T) {
	withClient(t, func(t *testing.T, c *client) {
		for _, key := range []string{"deleted", "shrunk", "rewritten"} {
			c.set(key, 9000)
		}
		seen := time.Now()
		time.Sleep(time.Second)
		c.set("rewritten", 9000)
		c.Correct([]Large{{[]byte("deleted"), 0, seen}, {[]byte("shrunk"), 5, seen}, {[]byte("rewritten"), 0, seen}})
		if got := c.largest(10); len(got) != 2 || got["shrunk"] != 5 || got["rewritten"] != 9000 {
			t.Errorf("the largest keys are %v", got)
		}
	})
}

func smallBatch(count int) (ops []record.Op, results []record.Result) {
	for i := range count {
		ops = append(ops, record.Op{Key: fmt.Append(nil, "key", i)})
		results = append(results, record.Result{Status: record.Found, Value: zeros[:100]})
	}
	return ops, results
}

func TestCostIsBounded(t *testing.T) {
	s, c := New(), &Countdown{}
	ops, results := smallBatch(1000)
	if allocs := testing.AllocsPerRun(20, func() { s.Observe(c, ops, results) }); allocs != 0 {
		t.Errorf("%v allocations for 1000 requests", allocs)
	}
	if size := unsafe.Sizeof(*s); size > 1<<20 {
		t.Errorf("a sampler has %d bytes", size)
	}
	s.mu.Lock() // the test hangs if an unsampled request takes the lock
	defer s.mu.Unlock()
	s.Observe(&Countdown{stride: s.stride.Load(), skip: len(ops)}, ops, results)
}

func BenchmarkObserve(b *testing.B) {
	s, c := New(), &Countdown{}
	go s.Run(b.Context())
	ops, results := smallBatch(1)
	for b.Loop() {
		s.Observe(c, ops, results)
	}
}
