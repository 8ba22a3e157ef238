package pace

import (
	"testing"
	"time"

	"kai/node/internal/base/ring"
)

const start = time.Hour

// avoided is for how many of the 256 spreads n is avoided.
func avoided(n *Node, now time.Duration) (count int) {
	for spread := range 256 {
		if n.Avoided(now, uint8(spread)) {
			count++
		}
	}
	return count
}

func TestALaggingNodeIsAvoidedAndReturnsGradually(t *testing.T) {
	n := new(Table).Node("a")
	if !n.Outrun(start) || n.Outrun(start+1) {
		t.Fatal("exactly the first call must be tracked")
	}
	if got := avoided(n, start+minTolerance); got != 0 {
		t.Errorf("avoided for %d spreads within the tolerance", got)
	}
	if got := avoided(n, start+minTolerance+1); got != 256 {
		t.Errorf("avoided for %d spreads while overdue", got)
	}
	answered, penalty := start+minTolerance+100*time.Millisecond, 400*time.Millisecond
	n.Answered(answered)
	for _, c := range []struct {
		after time.Duration
		want  int
	}{{penalty - 1, 256}, {penalty + penalty/4, 191}, {penalty + penalty/2, 127}, {2 * penalty, 0}} {
		if got := avoided(n, answered+c.after); got != c.want {
			t.Errorf("after %v: avoided for %d spreads, want %d", c.after, got, c.want)
		}
	}
}

func TestToleranceFollowsTheLoadButNotOneOutlier(t *testing.T) {
	var table Table
	table.Writes.Observe(time.Millisecond)
	table.Writes.Observe(time.Minute)
	if got := table.Tolerance(); got > 6*time.Millisecond {
		t.Errorf("one outlier raised the tolerance to %v", got)
	}
	for range 100 {
		table.Writes.Observe(50 * time.Millisecond)
	}
	n := table.Node("a")
	n.Outrun(start)
	n.Answered(start + 150*time.Millisecond)
	if got := avoided(n, start+150*time.Millisecond); got != 0 {
		t.Errorf("a lag of three usual latencies is avoided for %d spreads", got)
	}
}

func TestRetain(t *testing.T) {
	var table Table
	kept := table.Node("b")
	table.Node("a")
	table.Retain(func(id ring.NodeID) bool { return id == "b" })
	if nodes := table.Nodes(); len(nodes) != 1 || nodes[0] != kept {
		t.Errorf("the table has %v", nodes)
	}
}

func TestBudget(t *testing.T) {
	var b Budget
	spend := func(now time.Duration, requests uint64) (hedges int) {
		for b.Spend(now, requests, 1) {
			hedges++
		}
		return hedges
	}
	for _, c := range []struct {
		name     string
		now      time.Duration
		requests uint64
		want     int
	}{
		{"at first", start, 0, burst},
		{"after 1,000 requests", start, 1000, 100},
		{"after a second without requests", start + time.Second, 1000, 100},
		{"after a long rest", 2 * start, 1e9, burst},
	} {
		if got := spend(c.now, c.requests); got != c.want {
			t.Errorf("%s: %d hedges, want %d", c.name, got, c.want)
		}
	}
}
