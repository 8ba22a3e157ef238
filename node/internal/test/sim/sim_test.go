package sim

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"kai/node/internal/test/simtest"
)

// illegal is the symptom of a history that no order of its operations explains.
const illegal = "the history is not linearizable"

func verdictError(verdict porcupine.CheckResult) error {
	switch verdict {
	case porcupine.Illegal:
		return errors.New(illegal)
	case porcupine.Unknown:
		return fmt.Errorf("the history cannot be judged in %d steps", maxSteps)
	}
	return nil
}

// run runs one seed in a bubble of its own.
func (s Scenario) run(t *testing.T, seed uint64) (out Outcome) {
	simtest.Run(t, seed, func(*testing.T) {
		out = s.Run(seed)
		time.Sleep(5 * time.Second) // timers and lanes end
	})
	return out
}

// play runs one seed and judges its history.
func (s Scenario) play(t *testing.T, seed uint64) (Outcome, error) {
	out := s.run(t, seed)
	verdict := judge(out.History)
	if verdict == porcupine.Illegal {
		show(t, s, seed, out)
	}
	if out.Fault != "" {
		return out, errors.Join(errors.New(out.Fault), verdictError(verdict))
	}
	return out, verdictError(verdict)
}

func (s Scenario) trial(t *testing.T, seed uint64) error {
	_, err := s.play(t, seed)
	return err
}

// tally of many seeds of one scenario.
type tally struct {
	histories  int
	operations excuses
	counters   map[string]uint64
}

// playMany plays n seeds from SEED on, all of which must end well.
func playMany(t *testing.T, s Scenario, n int) tally {
	sum, start := tally{counters: map[string]uint64{}}, time.Now()
	eachSeed(t, n, func(t *testing.T, seed uint64) error {
		out, err := s.play(t, seed)
		sum.histories++
		sum.operations.add(indefiniteOperations(out.History, out.Unknown, out.Denied))
		for k, v := range out.Counters {
			sum.counters[k] += v
		}
		return err
	})
	t.Logf("%d histories, %.1f a second; %v", sum.histories, float64(sum.histories)/time.Since(start).Seconds(),
		sum.counters)
	if sum.operations.checks >= minSample {
		sum.operations.limit(t, indefinite, 80) // with R=1 or two nodes, any fault ends a quorum
	} else {
		sum.operations.requireOne(t, indefinite)
	}
	restarts := s.Trouble.Crashes || s.Trouble.Quick // they reset the counters
	if s.Config.zones > 0 && !restarts && defaultSeeds() && sum.counters["decided_by_votes"] == 0 {
		t.Error("no write was decided by votes")
	}
	const unknownSums = "sums were not known in the end"
	if sums := (excuses{int(sum.counters["sums"]), int(sum.counters["sums_unknown"])}); sums.checks >= minSample {
		sums.limit(t, unknownSums, 25)
	} else if s.ChecksSums {
		sums.requireOne(t, unknownSums)
	}
	return sum
}

// show leaves a picture of an illegal history for whoever asked for one.
func show(t *testing.T, s Scenario, seed uint64, out Outcome) {
	dir := os.Getenv("SHOW")
	if dir == "" {
		return
	}
	_, info := porcupine.CheckOperationsVerbose(model, out.History, 10*time.Second)
	name := filepath.Join(dir, fmt.Sprintf("%s-%d.html", strings.ReplaceAll(s.Name, " ", "-"), seed))
	if err := porcupine.VisualizePath(model, info, name); err != nil {
		t.Log(err)
	}
	for _, o := range out.History {
		t.Logf("%10d %10d %s", o.Call, o.Return, model.DescribeOperation(o.Input, o.Output))
	}
}

// chosenScenarios returns the scenarios whose name contains ONLY.
func chosenScenarios(t *testing.T) []Scenario {
	chosen := slices.DeleteFunc(allScenarios(), func(s Scenario) bool {
		return !strings.Contains(s.Name, os.Getenv("ONLY"))
	})
	if len(chosen) == 0 {
		t.Skip("ONLY matches no scenario")
	}
	return chosen
}

// TestSim plays every scenario: SEEDS histories in all (default 300), from SEED on; ONLY picks
// scenarios by a part of their name; SHOW names a folder for pictures of illegal histories.
func TestSim(t *testing.T) {
	chosen := chosenScenarios(t)
	seeds := max(envInt("SEEDS", 300)/len(chosen), 1)
	var operations excuses
	played := 0
	for i, s := range chosen {
		if seeds >= manySeeds || simtest.Mine(i) {
			t.Run(s.Name, func(t *testing.T) {
				operations.add(playMany(t, s, seeds).operations)
				played++
			})
		}
	}
	if played > len(allScenarios())/10 { // the limit is for the mix of scenarios
		operations.limit(t, indefinite, 25)
	}
}
