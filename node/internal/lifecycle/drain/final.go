package drain

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/cenkalti/backoff/v7"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/replication/replicas"
)

// listedPartitions bounds the partition numbers in one log line.
const listedPartitions = 64

var (
	errNoBucket   = errors.New("no bucket is configured; set KAI_BACKUP_URL")
	errNoTimeout  = errors.New("KAI_DRAIN_TIMEOUT is 0, which leaves no time for a final snapshot")
	errDeadline   = errors.New("the final snapshot did not finish in time; check the bucket, or raise KAI_DRAIN_TIMEOUT")
	errUnreadable = errors.New("too few replicas are running for a final snapshot")
	errQuorumBack = errors.New("the quorum no longer depends on this node")
)

// cannotSnapshot explains why no final snapshot can be taken now.
func (s *stop) cannotSnapshot() error {
	switch {
	case s.c.Snapshots == nil:
		return errNoBucket
	case s.o.Timeout == 0:
		return errNoTimeout
	case s.risk.unreadable > 0:
		return fmt.Errorf("%w of %d partitions; start the other nodes", errUnreadable, s.risk.unreadable)
	case s.brief && !s.wantsHibernation():
		return errNoTimeout
	}
	return nil
}

// wantsSnapshot reports whether a final snapshot is both needed and possible.
func (s *stop) wantsSnapshot() bool {
	return len(s.risk.critical) > 0 && !s.covered() && s.cannotSnapshot() == nil
}

// covered reports whether the cluster has acknowledged no write since another node's final snapshot.
// That is not enough if this stop can still turn it into a hibernation, or give a hibernation its snapshot.
func (s *stop) covered() bool {
	saved := s.hibernated() || s.backedUp.Load() && s.risk.writable == 0
	return s.hibernated() && s.tail.Load() == nil || saved && !s.wantsHibernation()
}

// snapshotDue reports whether the final snapshot should no longer wait for load balancers or new nodes.
func (s *stop) snapshotDue() bool {
	return s.wantsSnapshot() &&
		(passed(s.halfway(s.timeout())) || s.risk.anyPeer(uploading, finished) || s.Hibernating())
}

// anySilent reports whether a node is alive in gossip but absent from the survey.
func (s *stop) anySilent() bool {
	return s.count(func(info ring.NodeInfo) bool { return s.risk.answers[info.ID].stance == absent }) > 0
}

// quorumBack reports whether a frozen node's partitions have a quorum without it after all.
func (s *stop) quorumBack() bool { return len(s.risk.critical) == 0 && s.c.Replica.Voting() }

// check runs state Checking. The node has published its stance before it asks, so of two nodes that stop together at
// least one sees the other.
func (s *stop) check(ctx context.Context) State {
	s.refresh(ctx)
	if err := s.finishWake(ctx); err != nil {
		s.giveUp(ctx, err)
		return Stopped
	}
	s.checkHibernation(ctx)
	s.awaitAbsentPeers(ctx)
	err := s.cannotSnapshot()
	switch {
	case ctx.Err() != nil:
		return Stopped
	case !s.wantsSnapshot() && !s.delayOver(), s.missedInput():
		return Delaying
	}
	s.endNoreply() // the wait for input may have been skipped or cut short
	switch {
	case !s.hibernated() && len(s.risk.critical) == 0:
		return Stopped
	case s.covered():
		s.reportCovered(ctx, nil)
		return Stopped
	case err == nil:
		err = s.freeze(ctx)
	}
	if err != nil {
		s.giveUp(ctx, err)
		return Stopped
	}
	return Snapshotting
}

// awaitAbsentPeers repeats the survey for a while if a missing answer would decide the outcome.
func (s *stop) awaitAbsentPeers(ctx context.Context) {
	// In a rolling restart, a peer can be ready before this node has a link to it or has heard of its return.
	until := s.clamp(time.Now().Add(2 * s.o.Timing.Settle))
	if s.o.Timeout > 0 {
		until = earliest(until, time.Now().Add(time.Until(s.deadline())/4))
	}
	for len(s.risk.critical) > 0 && (s.anySilent() || s.risk.anyPeer(absent) && s.risk.anyPeer(staying)) {
		if s.hibernated() || passed(until) || !s.tick(ctx) {
			break
		}
	}
	s.awaitReadable(ctx)
}

// awaitReadable repeats the survey while too few replicas answer for a snapshot. A lost survey must not cost the
// snapshot or the hibernation. Under a lifecycle hook, neither must the restart of a peer.
func (s *stop) awaitReadable(ctx context.Context) {
	for since := time.Now(); len(s.risk.critical) > 0 && !s.covered() && errors.Is(s.cannotSnapshot(), errUnreadable); {
		patience := s.o.Timing.Settle
		if s.anySilent() {
			patience = s.o.Timing.Confirm
		}
		patient := s.held() && s.signalled.IsZero() && !s.waitsInVain(ctx)
		if time.Since(since) >= patience && !patient || passed(s.deadline()) || !s.tick(ctx) {
			break
		}
		if patient {
			s.progress.Do(func() { s.o.Logger.Warn("keeping the lifecycle hook alive", "reason", s.cannotSnapshot()) })
		}
	}
}

func (s *stop) freeze(ctx context.Context) error {
	s.o.Logger.Warn("this stop ends a quorum: refusing writes and taking a final snapshot",
		"partitions", len(s.risk.critical), "timeout", remaining(s.deadline()))
	grace := min(s.o.RequestTimeout, time.Until(s.deadline())) / 10
	err := s.supervise(ctx, func(ctx context.Context) error { return s.c.Gate.Freeze(ctx, grace) })
	if err != nil {
		return err
	}
	s.frozenAt.Store(s.o.Wall().UnixNano())
	return nil
}

// snapshot runs state Snapshotting.
func (s *stop) snapshot(ctx context.Context) State {
	hibernation, err := s.suspendCluster(ctx)
	if err == nil && hibernation != 0 {
		s.recordTail(ctx)
	}
	if s.brief && s.resumable { // the snapshot would only speed up a resume on empty nodes
		s.reportCovered(ctx, nil)
		return Lingering
	}
	if errors.Is(err, errBucketFails) {
		s.skipFinish(err)
	}
	if !s.resumable {
		s.beginFinish(ctx)
	}
	if err == nil {
		err = s.quiesce(ctx)
	}
	name, turn, complete := s.snapshotName(), s.turns(), s.risk.writable == 0
	switch {
	case err != nil:
	case hibernation != 0:
		name, err = s.hibernate(ctx, hibernation, name, turn)
	case s.idle != nil && !s.o.Hibernate:
		err = s.supervise(ctx, func(ctx context.Context) error { return s.uploadWhileIdle(ctx, name, turn) })
	default:
		err = s.supervise(ctx, func(ctx context.Context) error { return s.upload(ctx, name, turn) })
	}
	if err != nil {
		s.giveUp(ctx, err)
		return Stopped
	}
	if backup.IsTail(name) { // empty nodes or a client have not waited for the snapshot
		s.reportCovered(ctx, nil)
		return Lingering
	}
	s.result.Snapshot, s.complete = name, complete && s.risk.writable == 0
	s.o.Logger.Info("final snapshot complete", "snapshot", name, "after", s.elapsed())
	if s.result.Hibernated = s.hibernated(); s.result.Hibernated {
		s.o.Logger.Info("cluster hibernated: start any number of nodes, empty or with these disks, to resume it",
			"snapshot", name, "hibernation", hibernation)
		if hibernation != 0 && s.idle == nil && !s.brief {
			s.readBackRest(ctx, hibernation, name, turn)
		}
	}
	return Lingering
}

// quiesce waits until no write can be acknowledged with the vote of a node that takes no final snapshot of its own.
// Such a node accepts writes until it is gone, and a write that it accepted can reach a quorum one request timeout
// later. An absent peer may only have missed a survey, so the wait is skipped only if all peers are frozen.
func (s *stop) quiesce(ctx context.Context) error {
	var quiet streak
	s.refresh(ctx)
	for s.risk.anyPeer(absent, staying, leaving, exiting) {
		wait := min(s.o.RequestTimeout, time.Until(s.deadline())/2)
		if s.quorumBack() || quiet.lasts(!s.risk.anyPeer(exiting), wait) {
			break
		}
		if passed(s.deadline()) || !s.tick(ctx) {
			return fmt.Errorf("%w: another stopping node still accepts writes", errDeadline)
		}
	}
	if s.quorumBack() {
		return errQuorumBack
	}
	return nil
}

// upload retries until the snapshot is complete or ctx ends, and then returns the last error.
func (s *stop) upload(ctx context.Context, name string, turn func(int) time.Duration) error {
	return s.retry(ctx, "final snapshot failed; retrying", func() error { return s.c.Snapshots.Final(ctx, name, turn) })
}

// retry calls attempt until it succeeds, ctx ends or a brief stop gives up, and then returns the last error.
func (s *stop) retry(ctx context.Context, warning string, attempt func() error) error {
	pause := backoff.ExponentialBackOff{
		InitialInterval: s.o.Timing.Survey, Multiplier: 2, MaxInterval: progressInterval,
	}
	for attempts := 1; ; attempts++ {
		err := attempt()
		if err == nil || ctx.Err() != nil || s.brief && attempts == briefAttempts {
			return err
		}
		s.o.Logger.Warn(warning, "error", err)
		if !beat.Sleep(ctx, pause.NextBackOff()) {
			return err
		}
	}
}

// supervise runs work while it keeps surveying. It cancels work at the deadline, or when a snapshot has become
// unnecessary or impossible.
func (s *stop) supervise(ctx context.Context, work func(context.Context) error) error {
	working, cancel := context.WithDeadline(ctx, s.deadline())
	defer cancel()
	done := background(func() error { return work(working) })
	var unreadable, needless streak
	var cause error
	for cause == nil && len(done) == 0 && s.tick(ctx) {
		switch {
		case needless.lasts(s.quorumBack(), s.o.Timing.Settle):
			cause = errQuorumBack
		case passed(s.deadline()):
			cause = errDeadline
		case unreadable.lasts(s.risk.unreadable > 0 && !s.held(), s.o.Timing.Confirm):
			cause = s.cannotSnapshot()
		default:
			s.progress.Do(func() {
				s.o.Logger.Info("taking the final snapshot", "gives_up_after", remaining(s.deadline()))
			})
		}
	}
	cancel()
	select {
	case err := <-done:
		if err == nil || cause == nil {
			return err
		}
		return fmt.Errorf("%w: %w", cause, err)
	case <-time.After(s.o.Timing.Settle):
		return errors.Join(cause, ctx.Err())
	}
}

// snapshotName derives the name from every replica that no longer accepts writes. Nodes with the same survey result
// share a snapshot, and a snapshot of that name cannot have begun before the last of those replicas froze.
func (s *stop) snapshotName() string {
	var newest int64
	var closed []byte
	for _, id := range slices.Sorted(slices.Values(replicas.Nodes(cluster.Configurations(s.c.Table)...))) {
		if a := s.risk.answers[id]; !a.stance.writable() {
			newest, closed = max(newest, a.frozenAt), fmt.Appendf(closed, "%s %d\n", id, a.frozenAt)
		}
	}
	at := time.Unix(0, max(newest, s.frozenAt.Load())).UTC()
	return fmt.Sprintf("final-%s-%08x", at.Format("20060102T150405Z"), uint32(ring.Hash(closed)))
}

// turns divides the partitions among the uploading nodes, preferring members, which read locally. Every node steps
// in for the others, so each can complete the snapshot alone.
func (s *stop) turns() func(int) time.Duration {
	answers := s.risk.answers
	idle := func(id ring.NodeID) bool { return answers[id].stance != uploading }
	uploaders := slices.DeleteFunc(slices.Sorted(maps.Keys(answers)), idle)
	return func(p int) time.Duration {
		ids := slices.DeleteFunc(slices.Clone(s.c.Table.Configuration(ring.Partition(p)).Members), idle)
		if len(ids) == 0 {
			ids = uploaders
		}
		if len(ids) == 0 || ids[p%len(ids)] == s.o.Self {
			return 0
		}
		return s.o.Timing.StepIn
	}
}

// linger runs state Lingering.
func (s *stop) linger(ctx context.Context) State {
	var unneeded streak // one lost survey must not end the wait
	s.refresh(ctx)
	for {
		needed := s.risk.anyPeer(leaving, exiting, uploading)
		mayBeNeeded := s.risk.anyPeer(absent) && !(s.brief && s.resumable) // the tail has all that a silent peer needs
		settled := unneeded.lasts(!needed, s.o.Timing.Settle) || !needed && !mayBeNeeded
		if (settled || passed(s.deadline())) && s.delayOver() || !s.tick(ctx) {
			break
		}
		if needed {
			s.progress.Do(func() { s.o.Logger.Info("waiting for other stopping nodes to finish their final snapshot") })
		}
	}
	return Stopped
}

// reportCovered reports a stop without a final snapshot of this node, unless a tail turns out not to replace that.
// failure is why the snapshot has failed, if it was tried.
func (s *stop) reportCovered(ctx context.Context, failure error) {
	if err := s.checkTail(ctx); err != nil {
		s.reportUnsaved(ctx, errors.Join(failure, err))
		return
	}
	if failure != nil && s.hibernated() && s.tail.Load() != nil {
		s.o.Logger.Warn("stopping without a final snapshot; the resume reads the log instead", "reason", failure)
	}
	if s.result.Hibernated = s.hibernated(); s.result.Hibernated {
		s.o.Logger.Info("the cluster has hibernated: the bucket holds every acknowledged write")
	} else {
		s.o.Logger.Info("another node's final snapshot holds every acknowledged write")
	}
}

// giveUp reports which writes exist only on the nodes' disks, unless other nodes have saved them meanwhile.
func (s *stop) giveUp(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	for _, reason := range []error{errQuorumBack, errClientWaits} {
		if errors.Is(err, reason) {
			s.o.Logger.Info("final snapshot cancelled", "reason", reason.Error())
			return
		}
	}
	// The deadline may have passed, so this read uses a part of the time that is reserved for the exit.
	s.checkHibernationUntil(ctx, time.Now().Add(s.o.Timing.Exit/3))
	if s.covered() || s.hibernated() {
		s.reportCovered(ctx, err)
	} else {
		s.reportUnsaved(ctx, err)
	}
}

// reportUnsaved ends a stop that has no final snapshot. It first saves what it can in the log.
func (s *stop) reportUnsaved(ctx context.Context, err error) {
	s.result.Err = err
	if s.awaitFinish(ctx) && errors.Is(err, errNoTimeout) {
		s.o.Logger.Warn("stopping without a final snapshot; keep the data directories and restart the nodes on them",
			"reason", err)
		return
	}
	missing := "all writes (no snapshot is known)"
	if b := s.c.Snapshots; b != nil && !b.Newest().IsZero() {
		missing = "writes since " + b.Newest().UTC().Format(time.RFC3339)
	}
	critical := s.risk.critical
	log := s.o.Logger.Error
	if errors.Is(err, errNoBucket) && len(replicas.Nodes(cluster.Configurations(s.c.Table)...)) == 1 {
		log = s.o.Logger.Warn // every stop of a single node without a bucket ends this way
	}
	log("stopping without a final snapshot: acknowledged writes are not backed up; "+
		"keep the data directories and restart the nodes on them",
		"not_backed_up", missing, "partitions", len(critical), "of", s.c.Table.Snapshot().Len(),
		"first_partitions", critical[:min(len(critical), listedPartitions)], "error", err)
}
