package quorum

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/replication/replica"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// Two nodes that cannot reach each other write a key all the time, through the third. Both get on, though the clock of one is behind.
// Hardly one operation in 100,000 ends unknown: while who is outbid pauses, the rival may write more versions than a lineage holds.
func TestRivalsShareABusyKey(t *testing.T) {
	for _, behind := range []time.Duration{0, time.Millisecond, time.Second} {
		counted, refused := rivals(t, 1, 2, behind, 0, 2*timeout)
		for i := range 2 {
			if n, no := counted[i].Load(), refused[i].Load(); n < 200 || no > n/500 {
				t.Errorf("%v behind: node %d counted %d times, and could not %d times", behind, i, n, no)
			}
		}
	}
}

// With several such keys the hybrid time is soon as far ahead of the clock as leaps may bring it. Both get on all the same.
func TestRivalsShareManyBusyKeys(t *testing.T) {
	counted, refused := rivals(t, 8, 1, 0, maxLeap-10*time.Millisecond, 4*timeout)
	for i := range 2 {
		if n, no := counted[i].Load(), refused[i].Load(); n < 1000 || no > n/1000 {
			t.Errorf("node %d counted %d times, and could not %d times", i, n, no)
		}
	}
}

// rivals has clients of two nodes, each of so many, count in so many keys for a while, and tells how often each node did, and could not. The clock of the second one is behind, the hybrid time ahead.
func rivals(t *testing.T, keys, clients int, behind, ahead, lasts time.Duration) (counted, refused *[2]atomic.Int32) {
	counted, refused = new([2]atomic.Int32), new([2]atomic.Int32)
	bubble(t, func(t *testing.T) {
		r := newRig(t, 3, majority)
		fence, err := replica.OpenFence(&memory{metas: map[string][]byte{}}, func() time.Time { return wall().Add(-behind) })
		if err != nil {
			t.Fatal(err)
		}
		r.nodes[1].stamps.Fence = fence
		for i := range 2 {
			r.nodes[i].stamps.Observe(0, record.NewStamp(record.Ticks(wall().Add(ahead)), 0))
			r.nodes[i].wires[2].answer(near)
			r.nodes[i].wires[1-i].answer(message.Unreachable)
			r.nodes[i].wires[1-i].sick.Store(true)
		}
		end := time.Now().Add(lasts)
		var all sync.WaitGroup
		for k := range keys {
			key := fmt.Append(nil, "key", k)
			r.want("first", r.do(0, record.Op{Kind: record.Set, Key: key, Value: []byte("1")}), record.Stored, "")
			for i := range 2 * clients {
				all.Go(func() {
					for time.Now().Before(end) {
						switch r.do(i%2, record.Op{Kind: record.Incr, Key: key, Delta: 1}).Status {
						case record.Counted:
							counted[i%2].Add(1)
						case record.Unavailable, record.Unknown:
							refused[i%2].Add(1)
						}
					}
				})
			}
		}
		all.Wait()
	})
	return counted, refused
}
