package fleet

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"kai/node/internal/simtest"
)

func setting(t *testing.T, name string, otherwise uint64) uint64 {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return otherwise
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatalf("%s=%q: use a whole number", name, text)
	}
	return n
}

// simulate plays a story in a bubble whose schedule follows from the plan's seed.
func simulate(t *testing.T, plan Plan, story func(*fleet) error) (r Result) {
	t.Helper()
	simtest.Run(t, plan.Seed, func(*testing.T) { r = play(plan, story) })
	return r
}

// report fails the test with the violation and the actions that led to it.
func report(t *testing.T, plan Plan, r Result) {
	t.Helper()
	var actions []string
	for line := range strings.Lines(r.Log) {
		if fields := strings.Fields(line); len(fields) > 1 && fields[1] == "fleet" {
			actions = append(actions, line)
		}
	}
	t.Errorf("%v\nplan: %+v\n%s", r.Err, plan, strings.Join(actions[max(0, len(actions)-40):], ""))
	save(t, plan, r)
}

// save writes the logs of a failed run to the directory $SHOW, if that is set.
func save(t *testing.T, plan Plan, r Result) {
	if dir := os.Getenv("SHOW"); dir != "" && r.Err != nil {
		text := fmt.Appendf(nil, "%v\nplan: %+v\n%s", r.Err, plan, r.Log)
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf("fleet-%d.log", plan.Seed)), text, 0o600); err != nil {
			t.Error(err)
		}
	}
}

// TestFleet plays SEEDS plans, starting with SEED.
func TestFleet(t *testing.T) {
	first, seeds := setting(t, "SEED", 1), setting(t, "SEEDS", 4)
	var mu sync.Mutex
	var elapsed time.Duration
	events := map[string]int{}
	t.Cleanup(func() {
		t.Logf("%d seeds, %s of virtual time", seeds, elapsed.Round(time.Minute))
		for _, event := range slices.Sorted(maps.Keys(events)) {
			t.Logf("%8d %s", events[event], event)
		}
	})
	for seed := first; seed < first+seeds; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			plan := NewPlan(seed).withAutoRecovery().withWrongClocks()
			r := simulate(t, plan, (*fleet).playEpisodes)
			if r.Err != nil {
				report(t, plan, r)
			} else if r.Events["writes acknowledged"] == 0 {
				t.Error("no write was acknowledged")
			}
			mu.Lock()
			defer mu.Unlock()
			elapsed += r.Elapsed
			for event, n := range r.Events {
				events[event] += n
			}
		})
	}
}
