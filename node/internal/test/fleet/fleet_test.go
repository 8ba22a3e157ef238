package fleet

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"kai/node/internal/test/simtest"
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

// progressInterval is the real time between two reports of a long TestFleet.
const progressInterval = time.Minute

// seedsEnd returns a function that reports whether TestFleet stops before a seed.
func seedsEnd(t *testing.T, first uint64) func(seed uint64) bool {
	t.Helper()
	text := os.Getenv("FOR")
	if text == "" {
		seeds := setting(t, "SEEDS", 2)
		return func(seed uint64) bool { return seed-first >= seeds }
	}
	limit, err := time.ParseDuration(text)
	if err != nil || limit <= 0 {
		t.Fatalf("FOR=%q: use a duration such as 10m", text)
	}
	began := time.Now()
	return func(uint64) bool { return time.Since(began) >= limit }
}

// totals sums up a set of seeds.
type totals struct {
	played  int
	failed  []uint64
	elapsed time.Duration
	events  map[string]int
	excuses usages
}

// play plays the plan of a seed.
func (all *totals) play(t *testing.T, seed uint64) {
	replay := simtest.Command(t, fmt.Sprint("SEED=", seed), "SEEDS=1")
	t.Cleanup(func() { // also if the bubble has ended the test
		all.played++
		if t.Failed() {
			all.failed = append(all.failed, seed)
			t.Log("replay:", replay)
		}
	})
	plan := NewPlan(seed).withAutoRecovery().withWrongClocks()
	r := simulate(t, plan, (*fleet).playEpisodes)
	if r.Err != nil {
		report(t, plan, r)
	} else if r.Events["writes acknowledged"] == 0 {
		t.Error("no write was acknowledged")
	}
	all.elapsed += r.Elapsed
	all.excuses.add(r.tallies)
	for event, n := range r.Events {
		all.events[event] += n
	}
}

func (all *totals) String() string {
	return fmt.Sprintf("%d seeds, %s of virtual time, failed: %v",
		all.played, all.elapsed.Round(time.Minute), all.failed)
}

// TestFleet plays the plans from SEED on: SEEDS of them, or as many as it can begin within the real time FOR.
func TestFleet(t *testing.T) {
	seed := setting(t, "SEED", 1)
	ends := seedsEnd(t, seed)
	all := &totals{events: map[string]int{}, excuses: usages{}}
	reported := time.Now()
	for ; !ends(seed); seed++ {
		if !simtest.Mine(seed) {
			continue
		}
		before := all.played
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { all.play(t, seed) })
		if before > 0 && all.played == before && os.Getenv("FOR") != "" {
			break // -run has selected an earlier seed, or -failfast has stopped at it
		}
		if time.Since(reported) >= progressInterval {
			t.Logf("up to seed %d: %s", seed, all)
			reported = time.Now()
		}
	}
	for _, event := range slices.Sorted(maps.Keys(all.events)) {
		t.Logf("%8d %s", all.events[event], event)
	}
	all.excuses.check(t)
	t.Log(all)
	if shard := os.Getenv("SHARD"); shard != "" {
		t.Logf("shard %s continues with SEED=%d; use the lowest of all shards", shard, seed)
	} else {
		t.Logf("continue with SEED=%d", seed)
	}
}
