package sim

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/anishathalye/porcupine"

	"kai/node/internal/base/beat"
	"kai/node/record"
)

// flusher sends flush_all to random nodes. The model takes each for one blind deletion of every key, at some instant
// before its reply or, if it failed, at any later time.
func (c *Cluster) flusher(h *history, id int, load Load) {
	r := rng{seed: mix(c.seed, 5151, uint64(id))}
	for range load.Flushes {
		beat.Sleep(context.Background(), r.between(5*time.Millisecond, 200*time.Millisecond))
		inc := c.nodes[r.intn(len(c.nodes))].current()
		if inc == nil || !inc.alive() {
			continue
		}
		ctx, cancel := context.WithTimeout(inc.ctx, 2*c.Timeout)
		call := time.Since(h.start)
		err := inc.Keys.FlushAll(ctx, 0)
		ret := time.Since(h.start)
		cancel()
		h.mu.Lock()
		if err != nil || !inc.alive() {
			ret = math.MaxInt64
		} else {
			h.flushes++
		}
		for k := range load.Keys {
			h.ops = append(h.ops, porcupine.Operation{
				ClientId: 1000 + len(h.ops), Call: int64(call), Return: int64(ret), Output: output{unknown: true},
				Input: input{kind: record.Delete, key: fmt.Sprintf("key%d", k), arg: "flush_all", from: call, to: ret},
			})
		}
		h.mu.Unlock()
	}
}
