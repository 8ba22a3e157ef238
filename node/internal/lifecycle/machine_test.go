package lifecycle

import (
	"context"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/console"
)

func healthy() *fake { return &fake{missing: func() int { return 0 }} }

// events lists what can happen to a node with the facts f.
func events(f Facts, node *fake) []func(*Machine) {
	all := []func(*Machine){
		func(m *Machine) { m.Status() },
		func(m *Machine) { m.SetDraining(!f.Draining) },
		func(m *Machine) { m.SetStopping("step") },
		func(m *Machine) { m.SetSeal(console.SealEnded, f.Suspended) },
	}
	if !f.Open {
		all = append(all, node.open, func(m *Machine) { m.SetLoading("is loading") })
	}
	if f.Stop != "" {
		all = append(all, (*Machine).Freeze)
	}
	if f.Seal != console.SealEnded {
		all = append(all, func(m *Machine) { m.SetSeal(console.SealOpen, true) })
		all = append(all, func(m *Machine) { m.SetSeal(console.SealOpen, false) })
	}
	if f.Seal != console.SealEnded && !f.Suspended {
		all = append(all, func(m *Machine) { m.SetSeal(console.SealQuiet, false) })
		all = append(all, func(m *Machine) { m.SetSeal(console.SealSet, false) })
	}
	return all
}

// explore plays every order of events. It visits each reachable set of facts once, and returns the transitions made.
func explore(visit func(*Machine)) map[State][]State {
	made, seen, node := map[State][]State{}, map[Facts]bool{}, healthy()
	m := node.machine(func(t Transition) { made[t.From] = append(made[t.From], t.To) })
	for queue := []*position{m.current.Load()}; len(queue) > 0; queue = queue[1:] {
		for _, event := range events(queue[0].Facts, node) {
			m.current.Store(queue[0])
			if event(m); !seen[m.Facts()] {
				seen[m.Facts()], queue = true, append(queue, m.current.Load())
				visit(m)
			}
		}
	}
	return made
}

func wantTable(t *testing.T, what string, got map[State][]State) {
	t.Helper()
	sorted := func(states []State) []State { return slices.Compact(slices.Sorted(slices.Values(states))) }
	if !maps.EqualFunc(got, transitions, func(a, b []State) bool { return slices.Equal(sorted(a), sorted(b)) }) {
		for from := range got {
			t.Errorf("%s from %s: %v; the table has %v", what, from, sorted(got[from]), sorted(transitions[from]))
		}
		t.Errorf("%s cover %d states; the table has %d", what, len(got), len(transitions))
	}
}

func TestEventsMakeExactlyTheTransitionsOfTheTable(t *testing.T) {
	wantTable(t, "the transitions made", explore(func(*Machine) {}))
}

func TestDesignNotesDrawTheTable(t *testing.T) {
	page, err := os.ReadFile("../../DESIGN.md")
	if err != nil {
		t.Fatal(err)
	}
	_, diagram, _ := strings.Cut(string(page), "stateDiagram-v2")
	diagram, _, _ = strings.Cut(diagram, "```")
	arrow := regexp.MustCompile(`(\w+) --> (\w+)`)
	boxes := map[string][]State{} // an arrow at a box stands for one at each state in it
	for _, box := range regexp.MustCompile(`state (\w+) \{([^}]*)\}`).FindAllStringSubmatch(diagram, -1) {
		for _, a := range arrow.FindAllStringSubmatch(box[2], -1) {
			boxes[box[1]] = append(boxes[box[1]], State(a[1]), State(a[2]))
		}
	}
	expand := func(name string) []State {
		if states, ok := boxes[name]; ok {
			return states
		}
		return []State{State(name)}
	}
	drawn := map[State][]State{}
	for _, a := range arrow.FindAllStringSubmatch(diagram, -1) {
		for _, from := range expand(a[1]) {
			drawn[from] = append(drawn[from], expand(a[2])...)
		}
	}
	wantTable(t, "the arrows", drawn)
}

func TestGateAndReadinessAgreeWithTheState(t *testing.T) {
	explore(func(m *Machine) {
		f, why := m.Facts(), m.Refusal()
		if want := f.Frozen || f.Suspended || f.Seal != console.SealOpen; m.Closed() != want {
			t.Errorf("%+v: the gate is closed: %t", f, m.Closed())
		}
		if why == ErrStopping && f.Stop == "" || (why == ErrEnded) != (f.Seal == console.SealEnded) {
			t.Errorf("%+v: writes are refused with %q", f, why)
		}
		s := m.Status()
		state := State(s.Lifecycle.State)
		if s.Ready != (f.Open && (state == Serving || state == Draining)) || !s.Ready && len(s.Reasons) == 0 {
			t.Errorf("%+v: %s, ready: %t, %q", f, state, s.Ready, s.Reasons)
		}
		if (s.Lifecycle.Reason == "") != (state == Serving) {
			t.Errorf("%+v: %s because %q", f, state, s.Lifecycle.Reason)
		}
	})
}

func TestEachTransitionIsLoggedAndObservedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := healthy()
		var observed []State
		m := node.machine(func(t Transition) { observed = append(observed, t.To) })
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() { _ = m.Run(ctx) }()
		began := time.Now()
		for _, event := range []func(){
			func() { m.SetLoading("is loading: 1 record") }, func() { m.SetLoading("is loading: 2 records") },
			func() { node.open(m) },
			func() { m.SetSeal(console.SealOpen, true) }, func() { m.SetSeal(console.SealOpen, true) },
			func() { m.SetSeal(console.SealOpen, false) },
			func() { m.SetStopping("handing over") }, func() { m.SetDraining(true) }, m.Freeze,
		} {
			event()
			synctest.Wait()
		}
		want := []State{Resuming, Serving, Hibernating, Resuming, Serving, Stopping}
		if !slices.Equal(observed, want) || time.Since(began) > 0 {
			t.Errorf("observed %v after %s, want %v at once", observed, time.Since(began), want)
		}
		node.wantLogged(t, map[string]int{"previous=": len(want), "node is hibernating": 1, "illegal": 0})
	})
}

func TestIllegalTransitionIsLoggedAndMade(t *testing.T) {
	node := healthy()
	m := node.machine(nil)
	m.SetStopping("step")
	m.SetStopping("")
	if state, _ := m.State(); state != Joining {
		t.Errorf("the state is %s", state)
	}
	node.wantLogged(t, map[string]int{"illegal transition": 1})
}

func TestGateDoesNotAllocate(t *testing.T) {
	m := healthy().machine(nil)
	for _, state := range []console.SealState{console.SealOpen, console.SealSet} {
		m.SetSeal(state, false)
		if n := testing.AllocsPerRun(10, func() { _ = m.Refusal() }); n > 0 {
			t.Errorf("%s: %v allocations", state, n)
		}
	}
}
