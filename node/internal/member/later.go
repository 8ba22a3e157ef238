package member

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/bucket/generation"
)

// This file stops a node that hears of a later generation, and tells other nodes of this one.

const (
	// strangerCheck is how long the bucket has to show that a later generation is another cluster's, while the node
	// keeps serving. A generation that names this cluster as its predecessor stops the node at once.
	strangerCheck = 5 * time.Second
	laterPoll     = 15 * time.Second
)

// ErrNotEnded means that the node has stopped serving because of a generation that is another cluster's. It serves
// again after a restart.
var ErrNotEnded = errors.New("the later generation that stopped this node has not replaced its cluster: " +
	"start the node again on its data directory")

// announceGeneration implements membership.Options.Announce. A node does not pass on what it has heard, or it would
// stop a peer that an operator has already registered in another bucket.
func (m *Member) announceGeneration() json.RawMessage {
	f, registered := m.registered()
	if !registered || f.Generation < 2 {
		return nil
	}
	s := generation.Sighting{Number: f.Generation, Cluster: f.ClusterID}
	if predecessor := m.predecessor.Load(); predecessor != nil {
		s.Follows = *predecessor
	}
	announcement, _ := json.Marshal(s) // strings and numbers only
	return announcement
}

// hearGeneration implements membership.Options.Hear.
func (m *Member) hearGeneration(announcement json.RawMessage) {
	var s generation.Sighting
	f, registered := m.registered()
	if !registered || json.Unmarshal(announcement, &s) != nil {
		return
	}
	if predecessor := m.predecessor.Load(); predecessor != nil && *predecessor == s.Cluster {
		return // it was sealed under a lower number than its nodes know
	}
	if m.bucket != nil || f.Claimed || s.Succeeds(f) { // a cluster that has never had a bucket has no successor
		m.later.Hear(f, s)
	}
}

// findPredecessor reads which cluster this one has replaced.
func (m *Member) findPredecessor(ctx context.Context) error {
	f, _ := m.registered()
	for ; m.bucket != nil && f.Generation > 1 && ctx.Err() == nil; beat.Sleep(ctx, laterPoll) {
		b, err := m.bucket.Get(ctx)
		if err != nil {
			continue // the archiver reports failures of the bucket
		}
		seal, err := generation.SealOf(ctx, b, f.Name, f.Generation-1)
		if err != nil {
			continue
		}
		if seal != nil {
			m.predecessor.Store(&seal.Cluster)
		}
		break
	}
	return nil
}

// watchLater calls obeyLater whenever the node hears of a later generation, and then until the bucket has decided.
func (m *Member) watchLater(ctx context.Context) error {
	for {
		var poll <-chan time.Time
		if m.Seal.Halted() {
			poll = time.After(laterPoll)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-m.later.Changed():
		case <-poll:
		}
		m.obeyLater(ctx)
		if m.Seal.Halted() && m.later.Heard() == nil {
			return ErrNotEnded
		}
	}
}

// obeyLater stops the node from serving if it has heard of a later generation that its bucket does not rule out.
func (m *Member) obeyLater(ctx context.Context) {
	f, _ := m.registered()
	heard := m.later.Heard()
	if heard == nil || m.Seal.Ended() && !m.Seal.Halted() {
		return
	}
	if heard.Succeeds(f) {
		m.halt(ctx)
	}
	if m.bucket != nil {
		if g, err := m.readGeneration(ctx, f, strangerCheck); err == nil && g.Phase == generation.Sealed {
			m.obeyGeneration(ctx, g)
		}
	}
	if m.later.Heard() == heard { // otherwise it was dismissed, or watchLater has another one to check
		m.halt(ctx)
	}
}

func (m *Member) halt(ctx context.Context) {
	if !m.Seal.Ended() && ctx.Err() == nil && m.Seal.Halt(ctx) == nil {
		m.log.Error("this node has stopped serving", "reason", "it "+m.laterReason())
	}
}

// laterReason describes the later generation as a phrase that follows "this node". It is empty if there is none.
func (m *Member) laterReason() string {
	heard := m.later.Heard()
	if heard == nil {
		return ""
	}
	return fmt.Sprintf("cannot serve, because it has heard that generation %d has replaced its cluster; check "+
		"KAI_BACKUP_URL and the access to the bucket, and only if that generation has the cluster's data, restart "+
		"this node with an empty data directory; if it is only a rehearsal on a copy of the bucket, or you are "+
		"salvaging these disks in a new bucket, run kai backup register --confirm %s against each of these nodes",
		heard.Number, m.cfg.Cluster)
}
