package drain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/cluster"
	"kai/node/internal/replication/replicas"
)

// Hibernating reports whether the node is suspended for a hibernation, complete or not.
func (d *Drainer) Hibernating() bool { return d.suspension() != 0 }

// Blocked reports whether the node is suspended for a hibernation that it cannot end by itself.
func (d *Drainer) Blocked() bool {
	number := d.suspension()
	return number != 0 && number == d.unresumable.Load()
}

// AwaitsBucket reports whether the node is suspended, and has no bucket or one that has been failing for a while.
func (d *Drainer) AwaitsBucket() bool {
	if !d.Hibernating() || d.Stopping() {
		return false
	}
	since := d.troubledSince.Load()
	return d.cluster.Load().Hibernations == nil || since != nil && time.Since(*since) >= d.o.Timing.Confirm
}

func (d *Drainer) suspension() (number uint32) {
	if c := d.cluster.Load(); c != nil {
		number, _ = c.Gate.Suspended()
	}
	return number
}

// hibernated reports whether the node is suspended for a hibernation that was complete when it last looked.
func (d *Drainer) hibernated() bool {
	number := d.suspension()
	return number != 0 && number == d.completed.Load()
}

// join asks Run to suspend the node. It does not block; surveys repeat the request.
func (d *Drainer) join(hibernation uint32) {
	if hibernation != 0 && d.o.Hibernate {
		select {
		case d.suspensions <- hibernation:
		default:
		}
	}
}

// current reads the generation's state from the bucket.
func (d *Drainer) current(ctx context.Context, c *Cluster) (generation.State, error) {
	g, err := c.Hibernations.Current(ctx)
	if err != nil {
		return g, fmt.Errorf("cannot read the hibernation state from the bucket: %w", err)
	}
	d.noteDecisions(g)
	var tail *string
	var completed uint32
	if g.Saved() {
		if completed = g.Hibernation; backup.IsTail(g.Snapshot) {
			tail = new(g.Snapshot)
		}
	}
	d.tail.Store(tail)
	d.completed.Store(completed)
	return g, nil
}

// blocks reports whether no partition has a quorum without the matching nodes. Reads need a write quorum too.
func blocks(c *Cluster, match func(ring.NodeID) bool) bool {
	others := func(id ring.NodeID) bool { return !match(id) }
	return !slices.ContainsFunc(cluster.Configurations(c.Table), func(conf ring.Configuration) bool {
		return replicas.Write.Met(c.Quorum, conf.Members, others) || replicas.Write.Met(c.Quorum, conf.Next, others)
	})
}

// wantsHibernation reports whether this stop ends all service, and is the last that can take a complete snapshot.
// So one node of a pair leaves the hibernation to the other, and can be restarted without one.
func (s *stop) wantsHibernation() bool {
	answers := s.risk.answers
	if !answers[s.o.Self].hibernates || len(s.risk.critical) == 0 || s.risk.unreadable > 0 {
		return false
	}
	for id, stance := range s.risk.peers {
		if stance != absent && !answers[id].hibernates {
			return false
		}
	}
	return s.endsService()
}

// checkHibernation finds out whether other nodes have completed the hibernation for which this one is suspended.
func (s *stop) checkHibernation(ctx context.Context) {
	s.checkHibernationUntil(ctx, earliest(s.deadline(), time.Now().Add(s.o.Timing.Confirm)))
}

func (s *stop) checkHibernationUntil(ctx context.Context, until time.Time) {
	if !s.Hibernating() || s.c.Hibernations == nil {
		return
	}
	ctx, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	_, _ = s.current(ctx, s.c) // after an error the last result counts
}

// suspendCluster has enough replicas suspended to block every quorum, and returns the number of the hibernation. It
// returns 0 if the stop takes an ordinary final snapshot instead.
func (s *stop) suspendCluster(ctx context.Context) (uint32, error) {
	if s.o.Hibernate {
		s.awaitReadable(ctx) // the freeze has taken further surveys
	}
	if !s.wantsHibernation() {
		return 0, nil
	}
	found := make(chan generation.State, 1)
	err := s.supervise(ctx, func(ctx context.Context) error {
		return s.awaitBucket(ctx, func(ctx context.Context) error {
			probed := background(func() error { return s.probe(ctx) })
			g, err := s.current(ctx, s.c)
			if err = cmp.Or(err, <-probed); err == nil {
				found <- g
			}
			return err
		})
	})
	if err != nil {
		return 0, err
	}
	g := <-found
	if g.Phase == generation.Sealed && !g.Saved() {
		s.o.Logger.Warn("cannot hibernate, because an operator or a recovery has sealed the cluster; " +
			"taking a final snapshot")
		return 0, nil
	}
	s.hibernation, s.joined = g.Hibernation, map[ring.NodeID]bool{}
	s.o.Logger.Warn("no quorum remains after this stop: hibernating", "hibernation", s.hibernation)
	until := earliest(time.Now().Add(s.o.Timing.Confirm), time.Now().Add(time.Until(s.deadline())/2))
	joined := func(id ring.NodeID) bool { return s.joined[id] }
	s.refresh(ctx)
	for !joined(s.o.Self) || !blocks(s.c, joined) {
		if s.quorumBack() {
			return 0, errQuorumBack
		}
		if passed(until) || !s.tick(ctx) {
			s.hibernation = 0
			s.o.Logger.Warn("cannot hibernate, because too few nodes have stopped serving; " +
				"taking a final snapshot, from which only kai backup seal --lost resumes")
			break
		}
	}
	s.markLocked(ctx)
	return s.hibernation, nil
}

// probe checks that the bucket takes writes. A suspended node needs one to resume, so a bucket that only answers reads
// would turn a restart into an outage. An idle stop has probed before it began.
func (s *stop) probe(ctx context.Context) error {
	if s.idle != nil || s.Hibernating() {
		return nil
	}
	return s.c.Snapshots.Probe(ctx)
}

// markLocked lets the generation's seal be pruned if locked suspensions block every quorum. Nothing waits for it,
// because a failure only leaves the seal in the bucket.
func (s *stop) markLocked(ctx context.Context) {
	number, answers, mark := s.hibernation, s.risk.answers, s.c.Hibernations.MarkLocked
	locked := func(id ring.NodeID) bool { return answers[id].joined == number && answers[id].locked }
	if number != 0 && blocks(s.c, locked) {
		background(func() error { return mark(ctx, number) })
	}
}

// hibernate takes a snapshot, has it verified and recorded, and returns the name of the snapshot that counts.
func (s *stop) hibernate(
	ctx context.Context, number uint32, final string, turn func(int) time.Duration,
) (string, error) {
	isRecorded := func(g generation.State) bool { return g.Saved() && g.Hibernation == number }
	recorded := make(chan string, 1)
	err := s.supervise(ctx, func(ctx context.Context) error {
		attempt, name := 1, ""
		return s.retry(ctx, "hibernation failed; retrying", func() error {
			g, err := s.current(ctx, s.c)
			if err != nil {
				return err
			}
			if !isRecorded(g) || backup.IsTail(g.Snapshot) && !g.Superseded() {
				name = generation.SnapshotName(final, number, attempt)
				// A further attempt follows damage, which the tail's base may share.
				optional := s.resumable && attempt == 1 && isRecorded(g) && backup.IsTail(g.Snapshot)
				switch err := s.increment(ctx, name, turn, optional); {
				case errors.Is(err, errClientWaits):
					s.o.Logger.Info("final snapshot cancelled", "reason", err.Error())
					recorded <- g.Snapshot
					return nil
				case err != nil:
					return err
				}
				// A repair is recorded without another read-back, so that damage cannot use up the time.
				if attempt == 1 && s.readBackBriefly(ctx, name, turn) {
					attempt++
					return fmt.Errorf("snapshot %s is %w", name, backup.ErrDamaged)
				}
				err := s.c.Hibernations.Complete(ctx, number, name)
				if errors.Is(err, backup.ErrDamaged) {
					attempt++
				}
				if err != nil {
					return err
				}
				if g, err = s.current(ctx, s.c); err != nil {
					return err
				}
			}
			if isRecorded(g) { // otherwise enough old nodes have returned and resumed, or an operator has sealed it
				name = g.Snapshot
			}
			recorded <- name
			return nil
		})
	})
	if err != nil {
		return "", err
	}
	return <-recorded, nil
}
