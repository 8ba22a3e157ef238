package drain

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/cluster"
	"kai/node/internal/replication/replicas"
)

var errCannotHibernate = errors.New("too few replicas were running, voting and set to hibernate (KAI_HIBERNATE)")

// Hooked reports whether a group will terminate the instance and has set no time, so that it waits for this node.
func (d *Drainer) Hooked() bool {
	by, _, noticed := d.o.Cloud.Notice()
	return noticed && by.IsZero()
}

// endsService reports whether the nodes that stay serve no partition, and could not take a complete snapshot later.
func (s *stop) endsService() bool {
	stays := func(id ring.NodeID) bool { return s.risk.answers[id].stance == staying }
	served := func(conf ring.Configuration) bool { return replicas.ReadWrite.Met(s.c.Quorum, conf.Members, stays) }
	return !slices.ContainsFunc(cluster.Configurations(s.c.Table), served) && !blocks(s.c, stays)
}

// mustHibernate reports whether empty nodes can resume the cluster only if this stop hibernates.
func (s *stop) mustHibernate() bool {
	return s.o.Hibernate && s.c.Hibernations != nil && !s.c.Gate.Ended() && (s.result.Hibernated || s.endsService())
}

// conclude records in the result whether the disk is still needed.
func (s *stop) conclude(ctx context.Context) {
	if s.c == nil {
		s.result.NotAttached = s.o.Hibernate
		return
	}
	s.result.MustHibernate = s.mustHibernate()
	s.result.Proof, s.result.Needed = s.prove(ctx)
}

// prove returns either why the cluster can do without this node's disk, or why it cannot.
func (s *stop) prove(ctx context.Context) (proof string, needed error) {
	dependent := s.dependentPartitions()
	needed = fmt.Errorf("%d partitions have no quorum among the sound nodes that stay", dependent)
	switch {
	case s.result.Hibernated && s.unrepaired != nil:
		return "", s.unrepaired
	case s.result.Hibernated:
		return "the cluster has hibernated", nil
	case cluster.Held(s.c.Table, s.o.Self) == 0:
		return "the node holds no partition", nil
	case dependent == 0:
		return "each of its partitions has a quorum among the nodes that stay", nil
	case s.result.Err != nil:
		return "", s.result.Err
	case s.result.MustHibernate:
		return s.proveFromBucket(ctx, errCannotHibernate)
	case s.result.Snapshot != "" || s.covered():
		if !s.signalled.IsZero() && s.risk.anyPeer(staying) {
			return "", needed // the signal has cut a handover short, and a restart can still save the quorums
		}
		return "a final snapshot holds its writes", nil
	case s.c.Hibernations != nil && (s.Hooked() || s.c.Gate.Ended()):
		return s.proveFromBucket(ctx, needed)
	}
	return "", needed
}

// dependentPartitions counts this node's partitions that lack a quorum of sound, staying nodes. Such a quorum has every
// acknowledged write. Unlike risk.critical, it includes the partitions of a node that does not vote: its disk may still
// hold the only copy.
func (s *stop) dependentPartitions() (count int) {
	view := s.o.Gossip.View()
	sound := func(id ring.NodeID) bool {
		info, _ := view.Find(id)
		return s.risk.answers[id].stance == staying && !s.risk.answers[id].damaged && !info.Full
	}
	depends := func(ids []ring.NodeID) bool {
		return slices.Contains(ids, s.o.Self) && !replicas.ReadWrite.Met(s.c.Quorum, ids, sound)
	}
	for _, conf := range cluster.Configurations(s.c.Table) {
		if depends(conf.Members) || depends(conf.Next) {
			count++
		}
	}
	return count
}

// proveFromBucket is prove for a cluster that may have hibernated or ended without this node.
func (s *stop) proveFromBucket(ctx context.Context, otherwise error) (proof string, needed error) {
	reading, cancel := context.WithTimeout(ctx, s.o.Timing.Exit/3) // a part of the time that is reserved for the exit
	defer cancel()
	g, err := s.current(reading, s.c)
	switch {
	case err != nil:
		return "", err
	case g.Phase == generation.Sealed:
		return "the cluster is sealed", nil
	case !g.Resumable() || s.Hibernating() && !s.hibernated():
		return "", otherwise
	}
	if err := s.checkTail(ctx); err != nil {
		return "", err
	}
	return "the cluster has hibernated", nil
}

// waitsInVain reports whether the peers that this node lacks have hibernated or were sealed, and so will not return.
// Only a node whose hook lets it wait for hours asks the bucket.
func (s *stop) waitsInVain(ctx context.Context) bool {
	if !s.forsaken && s.held() && s.risk.unreadable > 0 && s.c.Hibernations != nil &&
		time.Since(s.polled) >= s.o.Timing.Poll {
		reading, cancel := context.WithTimeout(ctx, s.o.Timing.Confirm)
		defer cancel()
		g, err := s.current(reading, s.c)
		s.polled, s.forsaken = time.Now(), err == nil && (g.Phase == generation.Sealed || g.Resumable())
	}
	return s.forsaken
}
