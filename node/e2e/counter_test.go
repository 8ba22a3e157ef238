//go:build linux

package e2e

import (
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// TestHotCounter has 64 clients, spread over three nodes, increment one key: the sum is exact, but for increments whose outcome nobody
// knows, which a busy machine may have; and the clients are not much slower than with a key each.
func TestHotCounter(t *testing.T) {
	const clients, each = 64, 1563 // 100,032 in all
	c := start(t, 3)
	var unsure atomic.Int64 // of the last count
	count := func(keyOf func(client int) string) (perSecond float64) {
		t.Helper()
		seen := map[string]bool{}
		for i := range clients {
			if key := keyOf(i); !seen[key] {
				seen[key] = true
				must(t, c.Client(0), "STORED", rig.Command{Verb: "set", Key: key, Value: "0"})
			}
		}
		unsure.Store(0)
		began := time.Now()
		var wg sync.WaitGroup
		for i := range clients {
			wg.Go(func() {
				cl, err := rig.Dial(c.Nodes[i%3].Client())
				if err != nil {
					t.Error(err)
					return
				}
				defer cl.Close()
				for done := 0; done < each; {
					switch r, ok := cl.Do(rig.Command{Verb: "incr", Key: keyOf(i), Delta: 1}); {
					case !ok || r.Fate == rig.Senseless:
						t.Errorf("incr %s: %s", keyOf(i), r.Why)
						return
					case r.Fate == rig.Definite:
						done++
					case r.Fate == rig.Unknown:
						unsure.Add(1)
					}
				}
			})
		}
		wg.Wait()
		return clients * each / time.Since(began).Seconds()
	}
	spread := count(func(i int) string { return fmt.Sprintf("own-%d", i) })
	hot := count(func(int) string { return "hot" })
	t.Logf("%.0f increments a second of one key, %.0f of %d keys: %.2f ×", hot, spread, clients, hot/spread)
	for _, n := range c.Nodes {
		there, err := n.ReadBack([]string{"hot"})
		if sum, e := strconv.Atoi(there["hot"]); err != nil || e != nil || sum < clients*each || sum > clients*each+int(unsure.Load()) {
			t.Errorf("through node %s: %q increments of %d, %d unknown; %v", n.Name, there["hot"], clients*each, unsure.Load(), err)
		}
	}
	if hot < spread/3 {
		t.Error("a hot key is slower than a third of distinct keys")
	}
}
