//go:build linux

package ordinary

import (
	"errors"
	"io"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// failing returns rounds of 1,000 requests with the given numbers of failures.
func failing(counts ...int) (rounds []tally) {
	for _, n := range counts {
		rounds = append(rounds, tally{requests: 1000, failed: n, writes: 1000 - n})
	}
	return rounds
}

func always(round ...tally) []tally { return slices.Repeat(round, maxRounds) }

func rowWith(ours, theirs []tally) *row { return &row{rounds: [systems][]tally{ours, theirs, theirs}} }

func TestVerdicts(t *testing.T) {
	steady := func(failures int) []tally { return always(failing(failures)...) }
	losing := func(lost int) []tally { return always(tally{requests: 1000, writes: 1000, lost: lost}) }
	clean := steady(0)
	for name, c := range map[string]struct {
		ours, theirs []tally
		want         verdict
	}{
		"no failures":            {clean, clean, fine},
		"better":                 {clean, steady(300), fine},
		"slightly more":          {steady(120), steady(100), fine},
		"one hiccup":             {failing(0, 0, 900, 0, 0, 0, 0, 0, 0, 0), clean, fine},
		"seven bad rounds":       {failing(5, 5, 5, 5, 5, 5, 5, 0, 0, 0), clean, suspect},
		"eight bad rounds":       {failing(5, 5, 5, 5, 5, 5, 5, 5, 0, 0), clean, worse},
		"too early to say":       {steady(300)[:minRounds], clean[:minRounds], suspect},
		"more of many":           {steady(950), steady(700), worse},
		"one loss in each round": {losing(1), clean, worse},
		"losses for failures":    {losing(10), steady(300), worse},
		"no rounds":              {nil, nil, unmeasured},
		"an unverified round":    {clean[1:], clean, unmeasured},
		"a round without work":   {append(steady(0)[1:], tally{}), clean, unmeasured},
		"everything fails":       {steady(1000), steady(1000), unmeasured},
		"everything is lost":     {losing(1000), losing(1000), unmeasured},
	} {
		if got := rowWith(c.ours, c.theirs).judge(); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

func TestRankSumChance(t *testing.T) {
	for _, c := range []struct {
		ours, theirs []float64
		ofTwenty     float64
	}{
		{[]float64{4, 5, 6}, []float64{1, 2, 3}, 1},
		{[]float64{3, 5, 6}, []float64{1, 2, 4}, 2},
		{[]float64{0, 1, 1}, []float64{0, 0, 0}, 4},
		{[]float64{0, 0, 0}, []float64{0, 0, 0}, 20},
	} {
		if got := rankSumChance(c.ours, c.theirs); got != c.ofTwenty/20 {
			t.Errorf("%v against %v: %v, want %v/20", c.ours, c.theirs, got, c.ofTwenty)
		}
	}
}

func TestBunchedFailuresRaiseFewAlarms(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	draw := func() (rounds []tally) {
		for range maxRounds {
			rounds = append(rounds, failing(int(900*math.Pow(random.Float64(), 10)))...)
		}
		return rounds
	}
	rows := make([]*row, 2000)
	for i := range rows {
		rows[i] = rowWith(draw(), draw())
	}
	// At most one alarm is expected, and more than four have a probability below 0.4%.
	if alarms := len(having(rows, worse)); alarms > 4 {
		t.Errorf("%d of %d comparisons of equal builds failed", alarms, len(rows))
	}
}

func TestQuotaFollowsTheMachine(t *testing.T) {
	for _, cost := range []time.Duration{2, 5, 20} {
		pagesWith := func(quota time.Duration) int { return max(0, int(quota/cost/time.Microsecond)-300) }
		quota := firstQuota
		for range calibrationRounds + 1 {
			quota = nextQuota(quota, pagesWith(quota))
		}
		if pages := pagesWith(quota); pages < targetPages*0.9 || pages > targetPages*1.1 {
			t.Errorf("at a cost of %d, the quota %v serves %d pages, want about %d", cost, quota, pages, targetPages)
		}
	}
}

func TestOnlyWritesThatNeverAppearAreLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		keys := []string{"prompt", "late", "later", "wrong", "absent"}
		lost, err := missing(keys, func([]string) (map[string]string, error) {
			values := map[string]string{"wrong": "other"}
			for _, key := range keys[:min(3, 1+time.Since(began)/quietTime)] {
				values[key] = key
			}
			return values, nil
		})
		if err != nil || !slices.Equal(lost, keys[3:]) {
			t.Errorf("lost %v (%v), want %v", lost, err, keys[3:])
		}
		_, err = missing(keys, func([]string) (map[string]string, error) { return nil, io.EOF })
		if !errors.Is(err, io.EOF) {
			t.Errorf("a failed read gave the error %v", err)
		}
	})
}

func TestBrokenClientProgramIsAnError(t *testing.T) {
	for _, answer := range []string{"exit", "echo Fatal error"} {
		w := worker{habit: habit{program: []string{"sh", "-c", "echo ready; read line; " + answer}}}
		t.Cleanup(w.stop)
		if err := w.start(); err != nil {
			t.Fatal(err)
		}
		if stored, err := w.request("127.0.0.1:1", []string{"key"}); err == nil {
			t.Errorf("%q passed for the answer %q", answer, stored)
		}
	}
}

func TestTableSumsTheRounds(t *testing.T) {
	r := rowWith(always(tally{requests: 9, failed: 2, writes: 7, lost: 1}), always(tally{requests: 8, writes: 8}))
	r.condition, r.habit, r.route = "stall", crowd, relay
	got := strings.Join(strings.Fields(table([]*row{r})), " ")
	const want = "stall crowd relay 20/90 10/70 0/80 0/80 0/80 0/80 WORSE"
	if !strings.HasSuffix(got, want) {
		t.Errorf("the table is %q, want the row %q", got, want)
	}
}
