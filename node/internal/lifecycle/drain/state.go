package drain

import (
	"fmt"
	"slices"
)

// State is a step of a stop. The lifecycle reports it as the reason of its state Stopping.
type State uint8

// The states from Waiting on belong to a node that is stopping.
const (
	// Running is a node that is not stopping. It may be draining at an operator's request.
	Running State = iota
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
	doing  string
	stance stance // what peers are told
	next   []State
}{
	Running:      {"running", staying, []State{Waiting}},
	Waiting:      {"deciding whether to hand over its partitions", leaving, []State{HandingOver, Checking, Stopped}},
	HandingOver:  {"handing over its partitions", leaving, []State{Delaying, Checking}},
	Delaying:     {"waiting for load balancers to notice", leaving, []State{Checking}},
	Checking:     {"checking whether a quorum depends on it", exiting, []State{HandingOver, Delaying, Snapshotting, Stopped}},
	Snapshotting: {"taking the final snapshot", uploading, []State{Lingering, Stopped}},
	Lingering:    {"serving the final snapshots of other nodes", finished, []State{Stopped}},
	Stopped:      {"exiting", exiting, nil},
}

func (s State) String() string { return states[s].doing }

// State returns the current state.
func (d *Drainer) State() State { return State(d.state.Load()) }

// enter begins a step of the stop. The caller holds d.mu.
func (d *Drainer) enter(to State) {
	if from := d.State(); from != to && !slices.Contains(states[from].next, to) {
		panic(fmt.Sprintf("drain: no transition from %q to %q", from, to))
	}
	d.state.Store(uint32(to))
	d.o.Node.SetStopping(to.String())
}
