// Package lifecycle is the state machine that says what a node is doing and why. Readiness, the write gate, status and
// health all read it. The packages below it carry out drains, seals and hibernations, and report to it. See DESIGN.md.
package lifecycle

import (
	"errors"
	"slices"
	"strings"

	"kai/node/console"
)

// State is a state of a node. The values are part of the HTTP API.
type State string

// The states. node/DESIGN.md draws them.
const (
	// Joining is a node that has not been ready since it started.
	Joining State = "joining"
	// Resuming is a node that loads its cluster's initial snapshot or has left a hibernation, until it is ready.
	Resuming State = "resuming"
	// Serving is normal operation. A fault may make the node unready without changing its state.
	Serving State = "serving"
	// Draining is a node that has asked to hold no partitions, and keeps running.
	Draining State = "draining"
	// Stopping is a node that is about to exit.
	Stopping State = "stopping"
	// Hibernating is a node whose replica is suspended until the bucket decides who resumes the cluster.
	Hibernating State = "hibernating"
	// Sealed is a node that refuses writes for kai backup seal, or whose generation has ended.
	Sealed State = "sealed"
)

// transitions lists the states that may follow each state.
var transitions = map[State][]State{
	Joining:     {Resuming, Serving, Draining, Stopping, Hibernating, Sealed},
	Resuming:    {Serving, Draining, Stopping, Hibernating, Sealed},
	Serving:     {Draining, Stopping, Hibernating, Sealed},
	Draining:    {Joining, Resuming, Serving, Stopping, Hibernating, Sealed},
	Stopping:    {Hibernating, Sealed},
	Hibernating: {Resuming, Draining, Stopping, Sealed},
	Sealed:      {Joining, Resuming, Serving, Draining, Stopping, Hibernating},
}

// Transition is a change of state.
type Transition struct {
	From, To State
	Reason   string
}

// Legal reports whether the transition table allows t.
func (t Transition) Legal() bool { return slices.Contains(transitions[t.From], t.To) }

// Facts are what the parts of a node have reported. Its state follows from them alone.
type Facts struct {
	// Open is set once the data path is open.
	Open bool
	// Joined is set once the node is ready. A hibernation clears it.
	Joined bool
	// Resumed is set once the node has begun to load a snapshot, or has been suspended.
	Resumed bool
	// Progress describes that load, as a phrase that follows "this node".
	Progress string
	// Refusal is why the node stays out of the cluster that it has found.
	Refusal string
	// Draining is what the node gossips.
	Draining bool
	// Stop describes the current step of a stop. It is empty until the stop begins.
	Stop string
	// Frozen is set once a stopping node refuses writes for its final snapshot.
	Frozen bool
	// Seal is the seal state that is in force.
	Seal console.SealState
	// Suspended is set from the start of a hibernation until this node's disk resumes.
	Suspended bool
}

// loadFails reports whether Progress describes a failure. See SetLoading.
func (f Facts) loadFails() bool { return strings.Contains(f.Progress, "cannot ") }

// State returns the state that the facts amount to, and the reason for it. Several may apply at once, as for a sealed
// node that is stopping. The one that restricts clients most comes first.
func (f Facts) State() (state State, reason string) {
	switch {
	case f.Seal == console.SealEnded:
		return Sealed, "the cluster has ended; after a hibernation or an unattended recovery the node joins the " +
			"next generation by itself, otherwise stop it and empty its data directory"
	case f.Suspended && f.Stop != "":
		return Hibernating, f.Stop
	case f.Suspended:
		return Hibernating, "waiting for enough old nodes, or any empty node, to resume the cluster"
	case f.Seal == console.SealQuiet:
		return Sealed, "refusing client writes before a seal; to cancel, run kai backup seal --undo"
	case f.Seal == console.SealSet:
		return Sealed, "the replica accepts no writes; to cancel, run kai backup seal --undo"
	case f.Stop != "" || f.Frozen:
		return Stopping, f.Stop
	case f.Draining:
		return Draining, "other nodes are asked to take over its partitions"
	case f.Joined:
		return Serving, ""
	case f.Resumed && f.Open:
		return Resuming, "it has its data and is not ready yet"
	case f.Resumed:
		return Resuming, "it " + f.Progress
	case f.Open:
		return Joining, "it has not been ready since it started"
	case f.Refusal != "":
		return Joining, f.Refusal
	}
	return Joining, "waiting for the cluster to be bootstrapped"
}

// Unconfirmed is the Progress of a restarted node that waits for its bucket. Doctor recognizes it in the reasons of
// other nodes, so it must not change.
const Unconfirmed = "cannot confirm in the bucket that its cluster has not been sealed"

// The reasons for which a node refuses writes. Clients receive their text.
var (
	ErrStopping    = errors.New("this node is stopping")
	ErrHibernating = errors.New("this cluster is hibernating")
	ErrSealing     = errors.New("this cluster is being sealed")
	// ErrEnded applies to reads too, because the next generation may already hold newer values.
	ErrEnded = errors.New("this cluster has ended")
)

// refusal returns why client writes are refused, or nil. A stopping node accepts them until it freezes.
func (f Facts) refusal() error {
	switch state, _ := f.State(); {
	case f.Seal == console.SealEnded:
		return ErrEnded
	case state == Sealed:
		return ErrSealing
	case state == Hibernating && f.Stop == "":
		return ErrHibernating
	case state == Hibernating || f.Frozen:
		return ErrStopping
	}
	return nil
}
