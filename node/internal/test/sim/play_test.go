package sim

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"kai/node/internal/test/mutant"
	"kai/node/internal/test/simtest"
)

// story plays one history inside a bubble, and returns what went wrong.
type story = func(seed uint64) error

// trial is a story that makes its own bubble, because it judges the history outside of it.
type trial = func(t *testing.T, seed uint64) error

func inBubble(s story) trial {
	return func(t *testing.T, seed uint64) (err error) {
		simtest.Run(t, seed, func(*testing.T) { err = s(seed) })
		return err
	}
}

// awaitStep waits until a story has reached a step, for at most 20 seconds.
func awaitStep(step string, reached func() bool) error {
	for since := time.Now(); !reached(); time.Sleep(time.Millisecond) {
		if time.Since(since) > 20*time.Second {
			return fmt.Errorf("waited 20 seconds until %s, but that has not happened", step)
		}
	}
	return nil
}

func envInt(name string, def int) int {
	if v, err := strconv.Atoi(os.Getenv(name)); err == nil {
		return v
	}
	return def
}

// replaying reports whether the tests play one seed. Checks that need a sample of histories then do not apply.
func replaying() bool { return envInt("SEEDS", 0) == 1 }

// shareOfSeeds returns SEEDS/divisor, and at least least unless one seed is replayed.
func shareOfSeeds(divisor, least int) int {
	if replaying() {
		return 1
	}
	return max(envInt("SEEDS", 0)/divisor, least)
}

// costlySeeds returns many with LARGE, and 1 otherwise.
func costlySeeds(many int) int {
	if os.Getenv("LARGE") == "" {
		return 1
	}
	return many
}

// manySeeds is the count from which the processes of SHARDS divide a test's seeds.
const manySeeds = 100

// eachSeed plays count seeds from SEED on. Each failure names the command that replays it.
func eachSeed(t *testing.T, count int, play trial) {
	t.Helper()
	first := uint64(envInt("SEED", 0))
	for i := range uint64(count) {
		if count < manySeeds || simtest.Mine(i) {
			playSeed(t, first+i, play)
		}
	}
}

func playSeed(t *testing.T, seed uint64, play trial) {
	t.Helper()
	var err error
	failedBefore := t.Failed()
	violations := simtest.RecordViolations()
	defer func() { // also after t.Fatal
		t.Helper()
		err = errors.Join(err, violations())
		if err == nil && t.Failed() == failedBefore {
			return
		}
		if err != nil {
			t.Errorf("seed %d: %v", seed, err)
		}
		t.Log("replay:", simtest.Command(t, fmt.Sprint("SEED=", seed), "SEEDS=1"))
	}()
	err = play(t, seed)
}

// check plays a story for SEEDS seeds, by default three. It must end well for all of them.
func check(t *testing.T, name string, s story) { checkSeeds(t, name, 3, s) }

// checkCostly is check for a long story in which the seed selects no variant.
func checkCostly(t *testing.T, name string, s story) { checkSeeds(t, name, costlySeeds(3), s) }

func checkSeeds(t *testing.T, name string, count int, s story) {
	if raceEnabled { // the other seeds run without the detector, which is several times slower
		count = 1
	}
	t.Run(name, func(t *testing.T) { eachSeed(t, envInt("SEEDS", count), inBubble(s)) })
}

// catch plays the pinned seed of a story with the named mutants. It must end with the symptom.
func catch(t *testing.T, name, symptom string, s story, mutants ...string) {
	catchTrial(t, name, symptom, inBubble(s), mutants...)
}

func catchTrial(t *testing.T, name, symptom string, play trial, mutants ...string) {
	t.Run(name, func(t *testing.T) {
		mutant.CatchSeed(t, symptom, func(seed uint64) error { return play(t, seed) }, mutants...)
	})
}

// script is a story without a seed. It fails the test if its setup does, and returns the fault that it looks for.
type script = func(t *testing.T) error

func playScript(t *testing.T, s script) (err error) {
	simtest.Run(t, 1, func(t *testing.T) { err = s(t) })
	return err
}

// checkScript plays a script, which must end well.
func checkScript(t *testing.T, s script) {
	t.Helper()
	if err := playScript(t, s); err != nil {
		t.Error(err)
	}
}

// catchScript plays a script with the named mutants. It must end with the symptom.
func catchScript(t *testing.T, symptom string, s script, mutants ...string) {
	t.Helper()
	mutant.Catch(t, symptom, func() error { return playScript(t, s) }, mutants...)
}

// tale is a story and, optionally, a mutant with which it must end with a symptom.
type tale struct {
	play            story
	mutant, symptom string
}

// tales are the subtests of two tests: one without mutants and one with them.
type tales map[string]tale

// check passes each story to check or checkCostly.
func (all tales) check(t *testing.T, check func(*testing.T, string, story)) {
	for _, name := range slices.Sorted(maps.Keys(all)) {
		check(t, name, all[name].play)
	}
}

func (all tales) catch(t *testing.T) {
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if s := all[name]; s.mutant != "" {
			catch(t, name, s.symptom, s.play, s.mutant)
		}
	}
}

// catchForced is catch for tales that show their symptom for every seed, and so need no pinned one. It plays SEED.
func (all tales) catchForced(t *testing.T) {
	seed := uint64(envInt("SEED", 0))
	for _, name := range slices.Sorted(maps.Keys(all)) {
		t.Run(name, func(t *testing.T) {
			s := all[name]
			mutant.Catch(t, s.symptom, func() error { return inBubble(s.play)(t, seed) }, s.mutant)
		})
	}
}
