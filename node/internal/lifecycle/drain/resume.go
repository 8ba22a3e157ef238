package drain

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/cluster"
	"kai/node/internal/replication/replicas"
)

// bucketTimeout bounds the bucket requests of one step.
const bucketTimeout = time.Minute

// ErrSuperseded means that empty nodes have resumed the cluster from a hibernation. The bucket held all data of this
// node's generation, which will never serve again.
var ErrSuperseded = errors.New("other nodes have resumed the cluster from its hibernation snapshot")

// Run suspends the node when a stopping peer asks, and resumes it when the bucket allows. It must run from Attach
// until after Stop. It returns nil when ctx ends, or ErrSuperseded.
func (d *Drainer) Run(ctx context.Context) error {
	c := d.cluster.Load()
	if c.Hibernations == nil {
		if d.Hibernating() {
			d.unresumable.Store(d.suspension())
			d.o.Logger.Error("this node has hibernated and cannot resume without its bucket; set KAI_BACKUP_URL")
		}
		return nil
	}
	var suspender sync.WaitGroup
	defer suspender.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	suspender.Go(func() { d.serveSuspensions(ctx, c) })
	s := &sleeper{Drainer: d, c: c}
	defer s.read.reset()
	s.progress.Interval, s.failures.Interval = 2*progressInterval, 2*progressInterval
	s.damage.Interval = 2 * progressInterval
	for waking := d.Hibernating(); waking || beat.Wait(ctx, d.o.Timing.Survey); waking = false {
		d.troubledSince.CompareAndSwap(nil, new(time.Now())) // a request may hang
		switch err := s.step(ctx); {
		case err == nil || errors.Is(err, errPostponed):
			d.troubledSince.Store(nil)
		case errors.Is(err, ErrSuperseded):
			return err
		case ctx.Err() == nil:
			s.failures.Do(func() { d.o.Logger.Warn("hibernation check failed; retrying", "error", err) })
			beat.Sleep(ctx, d.o.Timing.Poll)
		}
	}
	return nil
}

func (d *Drainer) serveSuspensions(ctx context.Context, c *Cluster) {
	failures := rate.Sometimes{Interval: progressInterval}
	for {
		select {
		case <-ctx.Done():
			return
		case number := <-d.suspensions:
			if err := c.Gate.Suspend(ctx, number, d.o.RequestTimeout/10); err != nil && ctx.Err() == nil {
				failures.Do(func() { d.o.Logger.Warn("cannot join the hibernation", "error", err) })
			}
		}
	}
}

// sleeper decides how a hibernation ends for this node.
type sleeper struct {
	*Drainer
	c      *Cluster
	polled time.Time
	sealed bool // by an operator, so there is nothing to decide
	// alone is how long no peer has been stopping during the hibernation that number names.
	alone  streak
	number uint32
	read   readThrough

	progress, failures, damage rate.Sometimes
}

func (s *sleeper) step(ctx context.Context) error {
	if s.sealed || s.Stopping() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, bucketTimeout)
	defer cancel()
	number := s.suspension()
	if number != s.number {
		s.number, s.alone, s.polled = number, streak{}, time.Time{}
		s.read.reset()
	}
	due := time.Since(s.polled) >= s.o.Timing.Poll
	if number == 0 || s.c.Gate.Ended() {
		if !due {
			return nil
		}
		// The node may have been away while the others hibernated. Then it has no quorum, or has found the seal.
		if s.polled = time.Now(); s.c.Gate.Ended() || s.o.Hibernate && !haveQuorums(s.c, s.aliveInGossip()) {
			return s.poll(ctx)
		}
		return nil
	}
	if due {
		if err := s.poll(ctx); err != nil || s.sealed || s.suspension() != number {
			return err
		}
	}
	claim := s.decide(s.survey(ctx, s.c, 0, 0))
	if claim == nil || s.Stopping() {
		return nil
	}
	if err := claim(ctx); err != nil {
		return err
	}
	return s.poll(ctx)
}

// decide returns the claim that this node should make now, or nil.
func (s *sleeper) decide(answers map[ring.NodeID]answer) func(context.Context) error {
	stopping := false
	for _, a := range answers {
		stopping = stopping || a.stopping()
	}
	patience := s.o.ReplaceAfter
	if cluster.Held(s.c.Table, s.o.Self) == 0 { // it has nothing to contribute to a quorum
		patience = min(patience, s.o.Timing.Confirm)
	}
	switch complete := s.hibernated(); {
	case haveQuorums(s.c, func(id ring.NodeID) bool { return answers[id].stance == staying }):
		return s.wake
	case !complete && s.alone.lasts(!stopping, s.o.Timing.Confirm):
		return s.wake // the attempt was interrupted, and kai recover needs replicas that are not suspended
	case complete && s.alone.lasts(!stopping, patience):
		return s.takeOver
	case complete && !stopping:
		s.progress.Do(func() {
			s.o.Logger.Info("the cluster is hibernating: waiting for enough of its old nodes to resume",
				"resumes_from_bucket_after", remaining(s.alone.since.Add(patience)))
		})
	}
	return nil
}

func (s *sleeper) wake(ctx context.Context) error { return s.claimWake(ctx, s.c, s.number) }

// poll reads the bucket and obeys it.
func (s *sleeper) poll(ctx context.Context) error {
	g, err := s.current(ctx, s.c)
	if err != nil {
		return err
	}
	switch s.polled = time.Now(); {
	case g.Superseded() && !s.Stopping():
		return ErrSuperseded
	case g.Phase == generation.Sealed || g.Phase == generation.TakenOver:
		s.sealed = true
	case g.Phase == generation.Hibernated:
		s.join(g.Hibernation)
		fallthrough
	default:
		if s.number != 0 && s.number < g.Hibernation {
			if err := s.c.Gate.Resume(ctx, s.number); err != nil {
				return err
			}
			s.o.Logger.Info("resumed from hibernation with this node's disk", "hibernation", s.number)
		}
	}
	return nil
}

// haveQuorums reports whether the matching nodes form a quorum of every partition.
func haveQuorums(c *Cluster, match func(ring.NodeID) bool) bool {
	return !slices.ContainsFunc(cluster.Configurations(c.Table), func(conf ring.Configuration) bool {
		return !replicas.ReadWrite.MetJointly(c.Quorum, conf, match)
	})
}

func (s *sleeper) aliveInGossip() func(ring.NodeID) bool {
	alive := map[ring.NodeID]bool{}
	for _, n := range s.o.Gossip.View().Nodes {
		alive[n.ID] = n.Alive
	}
	return func(id ring.NodeID) bool { return alive[id] }
}
