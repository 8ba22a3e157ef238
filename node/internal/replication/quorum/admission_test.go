package quorum

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// lagging is a link with a backlog.
type lagging struct {
	Link
	healthy bool
	backlog time.Duration
}

func (l lagging) Healthy() bool          { return l.healthy }
func (l lagging) Backlog() time.Duration { return l.backlog }

func TestPressure(t *testing.T) {
	ready, down := lagging{healthy: true}, lagging{}
	recent, lasting := lagging{healthy: true, backlog: timeout / 2}, lagging{healthy: true, backlog: timeout}
	for name, c := range map[string]struct {
		b, c         lagging
		local        bool
		first, later Pressure // at once, and after a request timeout
	}{
		"all keep up":                      {ready, ready, false, Ready, Ready},
		"one has just fallen behind":       {recent, ready, false, Backlogged, Backlogged},
		"one stays behind":                 {lasting, ready, false, Ready, Ready},
		"two stay behind":                  {lasting, lasting, false, Backlogged, Backlogged},
		"one stays behind and one is down": {lasting, down, false, Backlogged, Backlogged},
		"two are down":                     {down, down, true, NoQuorum, NoQuorum},
		"this node is behind":              {ready, ready, true, Backlogged, Ready},
		"this node and another are behind": {lasting, ready, true, Backlogged, Backlogged},
	} {
		bubble(t, func(t *testing.T) {
			co := New(options())
			co.opts.Backlogged = func() bool { return c.local }
			links := map[ring.NodeID]Link{"b": c.b, "c": c.c}
			conf := []ring.Configuration{{Epoch: 1, Members: ids[:3]}}
			link := func(id ring.NodeID) Link { return links[id] }
			co.SetRoutes(NewRoutes(conf, ring.Quorum{N: 3, R: 2, W: 2}, "a", &fake{healthy: true}, link))
			first := co.Pressure(key)
			time.Sleep(timeout)
			if later := co.Pressure(key); first != c.first || later != c.later {
				t.Errorf("%s: %d, then %d", name, first, later)
			}
		})
	}
}

// allowance is a Meter with a fixed number of bytes.
type allowance struct{ left atomic.Int64 }

func (a *allowance) Charge(bytes int) bool { return a.left.Add(-int64(bytes)) >= 0 }

func TestMeterBoundsValues(t *testing.T) {
	const keys, size, affordable = 20, 200_000, 5
	for name, node := range map[string]int{"a replica": 0, "no replica": 3} {
		bubble(t, func(t *testing.T) {
			r := newRig(t, 4, ring.Quorum{N: 3, R: 2, W: 2})
			var ops []record.Op
			for i := range keys {
				k := fmt.Append(nil, "key", i)
				res := r.do(0, record.Op{Kind: record.Set, Key: k, Value: make([]byte, size)})
				r.want("set", res, record.Stored, "")
				ops = append(ops, record.Op{Kind: record.Get, Key: k})
			}
			var fetched atomic.Int32
			r.each(node, []int{0, 1, 2}, func(w *wire) {
				w.setHook(func(c *message.Call) message.Status {
					if c.Kind == message.Read && c.Bulk {
						fetched.Add(1)
					}
					return deliver
				})
			})
			var meter allowance
			meter.left.Store(affordable*size + size/2)
			s, results := r.nodes[node].Session(), make([]record.Result, keys)
			defer s.Close()
			s.SetMeter(&meter)
			s.Execute(ops, results)
			found := 0
			for _, res := range results {
				if res.Status == record.Found && len(res.Value) == size {
					found++
				} else if res.Cause != record.NoMemory || res.Detail != DetailNoMemory || res.Number < size {
					t.Errorf("%s: %d, %q, %d", name, res.Status, res.Detail, res.Number)
				}
			}
			remote := strings.HasPrefix(name, "no")
			if n := fetched.Load(); found != affordable || n >= affordable || remote && n == 0 {
				t.Errorf("%s: %d values were found, and %d fetched alone", name, found, n)
			}
		})
	}
}
