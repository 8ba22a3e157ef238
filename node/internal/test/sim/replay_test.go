package sim

import (
	"crypto/sha256"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"kai/node/internal/frontend/memcache"
	"kai/node/internal/test/simtest"
)

// replayed is a trial whose runs are compared. It returns its history or its error, as text.
type replayed struct {
	name string
	play func(t *testing.T, seed uint64) string
}

// everyKind returns all random scenarios, and one story of each other kind.
func everyKind() (all []replayed) {
	for _, s := range allScenarios() {
		outcome := func(t *testing.T, seed uint64) string { return fmt.Sprint(s.run(t, seed)) }
		all = append(all, replayed{s.Name, outcome})
	}
	add := func(name string, play trial) {
		all = append(all, replayed{name, func(t *testing.T, seed uint64) string { return fmt.Sprint(play(t, seed)) }})
	}
	add("meta commands", metaTrial)
	add("connection order", orderTrial(memcache.OrderBatch))
	add("continuous backup", logScenarios()["everything"].trial)
	add("quiet commands", inBubble(quietTales()["full links cost no order"].play))
	add("blobs", inBubble(playBlobs))
	add("flush", inBubble(playRecoveryWithBucket))
	add("rollout", inBubble(playGatedRollout))
	add("hibernation", inBubble(hibernations()["race, flaky bucket"].play))
	add("resume", inBubble(resumes["flaky bucket"].play))
	add("damage", inBubble(inWorld(nil, damageAfter(2))))
	add("seal", inBubble(sealOverDamage{finals: 1}.play))
	return all
}

// TestReproducible compares REPLAYS seeds (default 1) of each scenario, from SEED on, with their runs in another
// process: every frame and log line with its time, and the history.
func TestReproducible(t *testing.T) {
	kinds := slices.DeleteFunc(everyKind(), func(r replayed) bool {
		return !strings.Contains(r.name, os.Getenv("ONLY"))
	})
	defer tracing.Store(nil)
	simtest.CompareProcesses(t, len(kinds)*envInt("REPLAYS", 1), func(i int) string {
		kind, seed := kinds[i%len(kinds)], uint64(envInt("SEED", 0)+i/len(kinds))
		events := new(trace)
		tracing.Store(events)
		outcome := sha256.Sum256([]byte(kind.play(t, seed)))
		if events.events == 0 {
			t.Errorf("%s: nothing was traced", kind.name)
		}
		return fmt.Sprintf("%s, seed %d: %v, outcome %.8x", kind.name, seed, events, outcome)
	})
}
