package drain

import (
	"fmt"
	"slices"
)

// State is a state of the drain state machine.
type State uint8

// The states from Waiting on belong to a node that is stopping.
const (
	// Serving is normal operation.
	Serving State = iota
	// Draining hands partitions over at an operator's request. The node keeps running.
	Draining
	// Waiting serves out the shutdown delay and watches for nodes that could take the partitions.
	Waiting
	// HandingOver waits for the partitions to move away.
	HandingOver
	// Delaying serves out the rest of the shutdown delay.
	Delaying
	// Checking asks the peers whether this stop ends a quorum.
	Checking
	// Snapshotting refuses writes and takes the final snapshot.
	Snapshotting
	// Lingering keeps the replica readable for the final snapshots of other nodes.
	Lingering
	// Stopped allows the process to exit.
	Stopped
)

// states is the transition table.
var states = [...]struct {
	name   string
	stance stance // what peers are told
	next   []State
}{
	Serving:      {"serving", staying, []State{Draining, Waiting}},
	Draining:     {"draining", staying, []State{Serving, Waiting}},
	Waiting:      {"waiting", leaving, []State{HandingOver, Checking, Stopped}},
	HandingOver:  {"handing over", leaving, []State{Delaying, Checking}},
	Delaying:     {"delaying", leaving, []State{Checking}},
	Checking:     {"checking", exiting, []State{HandingOver, Delaying, Snapshotting, Stopped}},
	Snapshotting: {"snapshotting", uploading, []State{Lingering, Stopped}},
	Lingering:    {"lingering", finished, []State{Stopped}},
	Stopped:      {"stopped", exiting, nil},
}

func (s State) String() string { return states[s].name }

// State returns the current state.
func (d *Drainer) State() State { return State(d.state.Load()) }

// enter makes a transition. The caller holds d.mu.
func (d *Drainer) enter(to State) {
	if from := d.State(); from != to && !slices.Contains(states[from].next, to) {
		panic(fmt.Sprintf("drain: no transition from %s to %s", from, to))
	}
	d.state.Store(uint32(to))
}
