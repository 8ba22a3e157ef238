// Package seal holds a node's seal state, and enforces it on the replica and on the lifecycle's write gate.
//
// A cluster generation ends in three steps. Quiet nodes refuse client writes, so that replicas can converge. Sealed
// nodes refuse all proposals, so that a snapshot begun afterwards holds every acknowledged write. Once the bucket
// records the seal, nodes are ended and never vote again, because the next generation may already be serving.
//
// Invariants:
//  1. A state is reported only when it is in force and, for sealed and ended, durable.
//  2. A restriction is lifted only after it has been removed from disk.
//  3. No transition leaves ended, and a node reopens only if the bucket has no seal.
//  4. Freeze lasts until the process exits, whatever the state, and is never stored.
//  5. A node that is suspended for a hibernation serves no read or write, across restarts, until Resume.
package seal

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"kai/node/console"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/lifecycle"
)

// metaName is where a durable state is stored. An empty value means open.
const metaName = "sealed"

// states is the transition table.
var states = map[console.SealState]struct {
	next    []console.SealState
	durable bool
}{
	console.SealOpen:  {next: []console.SealState{console.SealQuiet, console.SealSet, console.SealEnded}},
	console.SealQuiet: {next: []console.SealState{console.SealOpen, console.SealSet, console.SealEnded}},
	console.SealSet: {
		next: []console.SealState{console.SealOpen, console.SealQuiet, console.SealEnded}, durable: true,
	},
	console.SealEnded: {durable: true},
}

// Options configures a Seal.
type Options struct {
	Self      ring.NodeID
	Meta      cluster.Meta
	Lifecycle *lifecycle.Machine
	// Wall defaults to time.Now.
	Wall func() time.Time
}

// Replica is the local replica. *replica.Replica implements it.
type Replica interface {
	Seal() error
	Unseal()
	SetVoting(bool)
	RefuseReads(bool)
}

// Cluster is what a Seal needs once the cluster exists.
type Cluster struct {
	Founding ring.Founding
	Replica  Replica
	// Level repairs the local replica of a partition from its peers and returns how many leaves differed.
	Level func(context.Context, ring.Partition) (int, error)
	// Ended reports whether the bucket has this cluster's seal. It is nil if there is no bucket.
	Ended func(context.Context) (bool, error)
	// Loading reports whether the node is still loading the cluster's initial snapshot. Operator requests are refused
	// until then. It may be nil.
	Loading func() bool
	// Locks says that suspensions are stored with lockedPrefix; see Locked.
	Locks bool
}

// Seal changes the seal state in a safe order. It implements web.Sealer and is safe for concurrent use.
type Seal struct {
	o       Options
	current atomic.Pointer[console.Sealing]
	cluster atomic.Pointer[Cluster]
	// suspended is the hibernation that the node waits for, or 0. promised is the same once it is durable.
	suspended, promised atomic.Uint32
	lockedDisk, halted  atomic.Bool

	// lock serializes transitions and guards the fields below. It is a channel because its holder waits for the disk.
	lock        chan struct{}
	frozen      bool
	interrupted bool   // a transition failed, so the replica or the disk may not match current
	resumed     uint32 // the last hibernation that Resume ended
}

// New returns an open Seal.
func New(o Options) *Seal {
	if o.Wall == nil {
		o.Wall = time.Now
	}
	s := &Seal{o: o, lock: make(chan struct{}, 1)}
	s.publish(console.SealOpen)
	return s
}

// Attach restores the stored state. Call it once, before the replica answers any request.
func (s *Seal) Attach(c Cluster) error {
	stored, err := s.o.Meta.Meta(metaName)
	if err != nil {
		return fmt.Errorf("cannot read the seal state: %w", err)
	}
	if number, locked, ok := parseSuspension(stored); ok {
		s.lockedDisk.Store(locked)
		if err := s.restoreSuspension(c.Replica, number); err != nil {
			return fmt.Errorf("cannot restore hibernation %d: %w", number, err)
		}
	} else if state := console.SealState(stored); state != "" {
		if !states[state].durable {
			return fmt.Errorf("unknown seal state %q in the data directory; run the version that wrote it", state)
		}
		if err := s.enforce(c.Replica, state); err != nil {
			return fmt.Errorf("cannot restore seal state %s: %w", state, err)
		}
		s.publish(state)
	}
	s.cluster.Store(&c)
	return nil
}

// State returns the current state.
func (s *Seal) State() console.SealState { return s.current.Load().State }

// Ended reports whether the state is ended.
func (s *Seal) Ended() bool { return s.State() == console.SealEnded }

// End enters the state ended. The caller has found the cluster's seal in the bucket.
func (s *Seal) End(ctx context.Context) error { return s.transition(ctx, console.SealEnded) }

// Freeze stops all writes on a node that is about to exit. It closes the gate, gives admitted writes the grace period
// to finish, and seals the replica. When it returns nil, everything that the replica accepted is durable.
func (s *Seal) Freeze(ctx context.Context, grace time.Duration) error {
	return s.locked(ctx, func(c *Cluster) error {
		s.frozen = true
		s.o.Lifecycle.Freeze()
		if !beat.Sleep(ctx, grace) {
			return ctx.Err()
		}
		return s.enforce(c.Replica, s.State())
	})
}

func (s *Seal) locked(ctx context.Context, do func(*Cluster) error) error {
	c := s.cluster.Load()
	if c == nil {
		return cluster.ErrNotBootstrapped
	}
	select {
	case s.lock <- struct{}{}:
		defer func() { <-s.lock }()
		return do(c)
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *Seal) transition(ctx context.Context, to console.SealState) error {
	return s.locked(ctx, func(c *Cluster) error {
		switch from := s.State(); {
		case from == to && !s.interrupted:
			return nil
		case from != to && !slices.Contains(states[from].next, to):
			return errEnded(c)
		case to != console.SealEnded && s.suspended.Load() != 0:
			return errors.New("this node is hibernating: wait until the cluster has resumed")
		}
		err := s.apply(ctx, c.Replica, to)
		if s.interrupted = err != nil; s.interrupted {
			return fmt.Errorf("cannot enter seal state %s: %w", to, err)
		}
		s.halted.Store(false)
		s.publish(to)
		return nil
	})
}

// apply changes the node's behavior and its disk in the order that invariants 1 and 2 require.
func (s *Seal) apply(ctx context.Context, r Replica, state console.SealState) error {
	if states[state].durable {
		// A stored suspension makes the node ask the bucket anyway. Keeping it leaves the disk usable for a recovery.
		if err := s.enforce(r, state); err != nil || s.promised.Load() != 0 {
			return err
		}
		return cluster.PutMeta(ctx, s.o.Meta, metaName, []byte(state))
	}
	// The write may complete after ctx ends, and the node must not go on reporting a seal that its disk has lost.
	if err := cluster.PutMeta(context.WithoutCancel(ctx), s.o.Meta, metaName, nil); err != nil {
		return err
	}
	return s.enforce(r, state)
}

// enforce sets the write gate first, so that no new write is admitted while the replica is being sealed.
func (s *Seal) enforce(r Replica, state console.SealState) error {
	suspended := s.suspended.Load() != 0
	s.o.Lifecycle.SetSeal(state, suspended)
	r.RefuseReads(suspended)
	switch {
	case state == console.SealEnded:
		r.SetVoting(false)
	case s.frozen || suspended || state == console.SealSet:
		return r.Seal()
	default:
		r.Unseal()
	}
	return nil
}

func (s *Seal) publish(state console.SealState) {
	s.current.Store(&console.Sealing{NodeID: string(s.o.Self), State: state, Since: s.o.Wall().UTC()})
}

func errEnded(c *Cluster) error {
	return fmt.Errorf("cluster %s has ended, and the next generation may already be serving", c.Founding.ClusterID)
}
