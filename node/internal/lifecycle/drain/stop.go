package drain

import (
	"cmp"
	"context"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
)

const (
	// progressInterval is the time between two progress lines in the log.
	progressInterval = 5 * time.Second
	// leaveTimeout bounds the wait for this node's part of a scheduled snapshot. Other nodes can upload it again.
	leaveTimeout = 15 * time.Second
)

// Result is the outcome of Stop.
type Result struct {
	// Drained is true if the node handed over all its partitions.
	Drained bool
	// Snapshot names the final snapshot, if this node completed one.
	Snapshot string
	// Hibernated is true if the bucket records a hibernation that holds every acknowledged write.
	Hibernated bool
	// Err explains why acknowledged writes of partitions without a quorum may be missing from the bucket.
	// It has been logged.
	Err error
	// Proof says why the cluster can do without this node's disk, and Needed why it cannot. Neither has been logged,
	// and neither is set if the stop was abandoned or has ended before Attach.
	Proof  string
	Needed error
	// MustHibernate is true if KAI_HIBERNATE is set and this stop has ended all service.
	MustHibernate bool
	// NotAttached is true if KAI_HIBERNATE is set, but the stop has ended before Attach and so could check nothing.
	NotAttached bool
}

// stop is one run of Stop. Each state has a method that blocks and returns the next state.
type stop struct {
	*Drainer
	c         *Cluster
	signal    <-chan struct{}
	idle      *idleStop // nil unless the node stops for lack of commands
	began     time.Time
	signalled time.Time
	delay     time.Duration
	left      <-chan error // ready once the node has left scheduled snapshots
	finished  <-chan error // the result of beginFinish
	pending   func() bool  // see Options.MarkInput

	returnedForInput bool // see missedInput

	risk        risk
	surveyed    time.Time
	tooFew      streak // a receiver that gossip suspects briefly must not start a shrink
	handedOver  bool   // state HandingOver has been entered
	rescuing    bool   // the handover is only for the partitions that would lose their quorum
	complete    bool   // the final snapshot holds every write of the cluster
	resumable   bool   // the hibernation has a tail, which this node has verified
	hibernation uint32 // the one that surveys ask peers to join, or 0
	// joined are the nodes that have suspended for it. A promise holds even if its node no longer answers.
	joined  map[ring.NodeID]bool
	verdict *error // the last answer to checkTail that the bucket has given
	// unrepaired is why damage that was found after the hibernation is still in its snapshot.
	unrepaired error
	polled     time.Time // when waitsInVain last read the bucket
	forsaken   bool      // and what it found
	progress   rate.Sometimes
	result     Result
}

// Stop returns when the process may exit. The rest of the node must keep running until then. signal is closed once
// the process has been told to stop, as opposed to a notice from the cloud; it may be nil. Ending ctx abandons the
// stop as a crash would. Call Stop once.
func (d *Drainer) Stop(ctx context.Context, signal <-chan struct{}) Result {
	return d.runStop(ctx, signal, nil)
}

func (d *Drainer) runStop(ctx context.Context, signal <-chan struct{}, idle *idleStop) Result {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s := &stop{
		Drainer: d, signal: signal, idle: idle, began: time.Now(), progress: rate.Sometimes{Interval: progressInterval},
	}
	if d.o.ShutdownDelay > 0 && d.o.Node.WasReady() {
		s.delay = d.o.ShutdownDelay
		d.o.Logger.Info("serving until load balancers notice the shutdown", "for", s.delay.String())
	}
	steps := map[State]func(context.Context) State{
		Waiting: s.wait, HandingOver: s.handOver, Delaying: s.serveDelay,
		Checking: s.checkOrRescue, Snapshotting: s.snapshot, Lingering: s.linger,
	}
	s.markInput() // before any peer can see that this node is stopping
	for state := Waiting; ctx.Err() == nil; state = steps[state](ctx) {
		if state == Checking {
			s.awaitInput(ctx)
		}
		d.mu.Lock()
		d.enter(state)
		d.mu.Unlock()
		if state == Stopped {
			s.awaitLeave(ctx)
			s.conclude(ctx)
			break
		}
	}
	return s.result
}

// tick sleeps for one polling interval and keeps the survey fresh. It returns false when ctx has ended.
func (s *stop) tick(ctx context.Context) bool {
	if beat.Sleep(ctx, s.o.Timing.Tick) && time.Since(s.surveyed) >= s.o.Timing.Survey {
		s.refresh(ctx)
	}
	return ctx.Err() == nil
}

// noteSignal records the time of the signal, and reports whether there has been one.
func (s *stop) noteSignal() bool {
	select {
	case <-s.signal:
		s.signal, s.signalled = nil, time.Now()
	default:
	}
	return !s.signalled.IsZero()
}

// refresh surveys the peers.
func (s *stop) refresh(ctx context.Context) {
	s.noteSignal()
	s.hasInput.Store(s.hasInput.Load() && s.pending())
	var flags byte
	switch state := s.State(); {
	case state == HandingOver && s.hardDeadline():
		if flags = flagDeadline; len(s.risk.critical) > 0 {
			flags |= flagUrgent
		}
	case state == Snapshotting:
		flags = flagReading
	case s.complete && !s.anySilent(): // a silent node may be cut off from this one only, and still take writes
		flags = flagBackedUp
	}
	if s.frozenAt.Load() != 0 {
		flags |= flagFrozen
	}
	s.risk, s.surveyed = s.assess(s.c, s.survey(ctx, s.c, flags, s.hibernation)), time.Now()
	s.complete = s.complete && s.risk.writable == 0
	for id, a := range s.risk.answers {
		if s.hibernation != 0 && a.joined == s.hibernation {
			s.joined[id] = true
		}
	}
}

// wait runs state Waiting.
func (s *stop) wait(ctx context.Context) State {
	s.awaitAttach(ctx)
	s.awaitLoads(ctx)
	if s.c = s.cluster.Load(); s.c == nil {
		return Stopped
	}
	if s.o.Timeout == 0 {
		return s.serveDelay(ctx)
	}
	if b := s.c.Snapshots; b != nil {
		s.left = background(func() error { b.Leave(ctx); return nil })
	}
	for s.refresh(ctx); ; {
		held := cluster.Held(s.c.Table, s.o.Self)
		if all := s.shouldHandOver(held); !passed(s.timeout()) && (all || s.canRescue()) {
			s.rescuing = !all
			return HandingOver
		}
		if s.delayOver() || s.snapshotDue() || s.lastToStop() || !s.tick(ctx) {
			s.o.Logger.Info("stopping without a handover", "partitions", held,
				"reason", cmp.Or(s.cannotDrain(s.c), "no time is allowed for one"))
			return Checking
		}
	}
}

// awaitAttach lets a node that has restarted under a lifecycle hook open its data path, without which it can neither
// save its writes nor prove that others have them. The drain timeout counts from then.
func (s *stop) awaitAttach(ctx context.Context) {
	for s.cluster.Load() == nil && s.Hooked() && s.o.Node.MayHoldWrites() && !s.noteSignal() &&
		beat.Sleep(ctx, s.o.Timing.Survey) {
		s.began = time.Now()
		s.progress.Do(func() {
			s.o.Logger.Info("keeping the lifecycle hook alive until the node has started, because its disk holds data")
		})
	}
}

// awaitLoads lets a cluster that is still starting or resuming finish, so that it can hibernate.
func (s *stop) awaitLoads(ctx context.Context) {
	loading := func() bool {
		c := s.cluster.Load()
		if c == nil {
			return s.o.Node.Loading()
		}
		// Without a snapshot to load, a missing slot only means that gossip has yet to deliver it.
		return c.FromSnapshot && slices.ContainsFunc(s.o.Gossip.View().Nodes, func(n ring.NodeInfo) bool {
			return n.Alive && n.Slot < 0 && cluster.Held(c.Table, n.ID) > 0 // initial members get slots once loaded
		})
	}
	for s.o.Hibernate && loading() && !passed(s.halfway(s.timeout())) && beat.Sleep(ctx, s.o.Timing.Survey) {
		s.progress.Do(func() {
			s.o.Logger.Info("waiting for the cluster to finish its start or load its snapshot, so that it can hibernate")
		})
	}
}

// shouldHandOver is false for a node that has too few receivers and may return with its disk.
func (s *stop) shouldHandOver(held int) bool {
	if s.brief || !s.c.Replica.Voting() || s.Hibernating() || held == 0 && !s.c.Topology.HasSlot() {
		return false
	}
	if s.abandoned.Load() && len(s.risk.critical) == 0 {
		return false // its peers already take over, and its table cannot follow them
	}
	if s.lastToStop() && !s.anySilent() {
		return false // moves would only interrupt the journals from which the cluster hibernates
	}
	if _, _, noticed := s.o.Cloud.Notice(); noticed && held > 0 {
		return true // the disk will be lost, so wait for replacements
	}
	if s.Shrinks() && s.cannotLeave(s.c, true) == "" {
		return true // finish what the operator began
	}
	// Nodes that stop together decide alike, whichever of them announces its drain first.
	companions := s.count(func(info ring.NodeInfo) bool { return info.Draining && s.risk.peers[info.ID] == leaving })
	receivers := s.count(isReceiver)
	return receivers > 0 && receivers+companions >= s.c.Quorum.N
}

// handOver runs state HandingOver.
func (s *stop) handOver(ctx context.Context) State {
	total := cluster.Held(s.c.Table, s.o.Self)
	s.progress.Do(func() { s.o.Logger.Info("draining", "partitions", total, "timeout", remaining(s.timeout())) })
	s.handedOver = true
	s.mu.Lock()
	s.draining.Store(true)
	s.announce()
	s.mu.Unlock()
	var empty, stranded, rescued streak
	for asked := false; s.tick(ctx); {
		left := cluster.Held(s.c.Table, s.o.Self)
		settle := s.o.Timing.Settle
		if s.Shrinks() {
			// A pair needs both members, so wait for any move that was proposed before the drain was known.
			settle += s.o.RequestTimeout
		}
		if !empty.lasts(left == 0, settle) {
			asked = false
		} else if !asked && s.c.Topology.HasSlot() {
			asked = true
			s.c.Topology.Doubt()
		}
		confirmed := asked && (s.c.Topology.Informed() || empty.lasts(true, s.o.Timing.Confirm))
		alone := stranded.lasts(s.stranded(), s.o.Timing.Settle) || s.stranded() && s.lastToStop()
		s.rescuing = s.rescuing && !s.shouldHandOver(left)
		done := rescued.lasts(s.rescuing && !s.canRescue(), s.o.Timing.Settle)
		switch {
		case confirmed || left == 0 && passed(s.timeout()):
			s.o.Logger.Info("drained", "partitions", total, "after", s.elapsed())
			s.result.Drained = true
			return Delaying
		case left == 0:
		case done:
			s.o.Logger.Info("no other node can take the remaining partitions; this node stays their member",
				"partitions", left, "without_quorum", len(s.risk.critical), "after", s.elapsed())
			return Delaying
		case passed(s.cutoff()) || alone || s.waitsInVain(ctx):
			s.o.Logger.Warn("drain is not complete: the remaining partitions lose a replica until it is replaced",
				"partitions", left, "without_quorum", len(s.risk.critical), "after", s.elapsed())
			if s.snapshotDue() {
				return Checking
			}
			return Delaying
		case s.rescuing:
			s.progress.Do(func() {
				s.o.Logger.Info("handing over the partitions whose quorum depends on this node",
					"partitions", len(s.risk.critical), "gives_up_after", remaining(s.cutoff()))
			})
		default:
			s.shrinkIfLate(left)
			s.progress.Do(func() { s.reportHandover(left, total) })
		}
	}
	return Delaying
}

// stranded reports whether every other node is stopping or gone, and waiting for a new one is no longer worthwhile.
func (s *stop) stranded() bool {
	if s.Hibernating() {
		return true // nothing can move
	}
	for _, a := range s.risk.answers {
		if a.stance == staying {
			return false
		}
	}
	if _, _, noticed := s.o.Cloud.Notice(); noticed {
		// The disk will be lost, so only a snapshot can take the place of a handover.
		return s.snapshotDue() || s.covered() || s.lastToStop()
	}
	// A receiver that does not answer may be restarting or cut off. Without a stopping peer, keep waiting for it.
	return s.risk.anyPeer(leaving, exiting, uploading, finished) || s.count(isReceiver) == 0
}

// shrinkIfLate stops waiting for replacements near the end. The remaining nodes hold nearly all the data already.
func (s *stop) shrinkIfLate(left int) {
	end := earliest(s.timeout(), s.cutoff())
	late := passed(end.Add(-s.o.Timing.Shrink)) && passed(s.halfway(end))
	receivers := s.count(isReceiver)
	if s.tooFew.lasts(receivers > 0 && receivers < s.c.Quorum.N, s.o.Timing.Settle) && late && !s.shrinks.Swap(true) {
		s.o.Logger.Warn("too few replacements have joined: the remaining nodes continue with fewer replicas",
			"partitions", left)
	}
}

func (s *stop) reportHandover(left, total int) {
	log := s.o.Logger.With("partitions", left, "of", total, "without_quorum", len(s.risk.critical),
		"gives_up_after", remaining(s.cutoff()))
	switch why := cmp.Or(s.cannotLeave(s.c, s.Shrinks()), s.noSpace(s.c)); {
	case passed(s.timeout()):
		log.Warn("drain timeout exceeded: keeping the lifecycle hook alive because a quorum depends on this node",
			"reason", cmp.Or(why, "transfers are not complete"))
	case why != "":
		log.Warn("drain is waiting for nodes that can take its partitions; add nodes or disk space", "reason", why)
	default:
		log.Info("draining")
	}
}

// serveDelay runs state Delaying.
func (s *stop) serveDelay(ctx context.Context) State {
	for !s.delayOver() && !s.snapshotDue() && !s.lastToStop() && s.tick(ctx) {
	}
	return Checking
}

// awaitLeave waits briefly until this node's uploads for a scheduled snapshot are published.
func (s *stop) awaitLeave(ctx context.Context) {
	if s.left == nil || s.brief {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, min(leaveTimeout, time.Until(s.timeout())))
	defer cancel()
	ctx, release := s.optional(ctx)
	defer release()
	select {
	case <-s.left:
	case <-ctx.Done():
	}
}

// background runs f in a goroutine, so that a hung disk or bucket cannot hold the node past its deadline.
func background(f func() error) <-chan error {
	done := make(chan error, 1)
	go func() { done <- f() }()
	return done
}

func (s *stop) elapsed() string { return time.Since(s.began).Round(time.Millisecond).String() }

func remaining(t time.Time) string { return time.Until(t).Round(time.Second).String() }
