package generation_test

// This file models the callers of the package. Where a caller would wait for a timer or consult gossip, its model may
// take any of the possible steps at any time.

import (
	"fmt"

	"kai/backup"
	"kai/node/internal/bucket/generation"
)

// turn is one actor's change of a world. It is passed by value, so each alternative has its own copy.
type turn struct {
	*explorer
	w     world
	index int
	actor
	emit func(world)
}

// rest ends the turn at a step that makes no call.
func (t turn) rest(s step) {
	t.step = s
	t.finish(0)
}

// call ends the turn at the first point of a call.
func (t turn) call(s step, c call) {
	t.step = s
	t.finish(t.begin(c))
}

func (t turn) finish(point id) {
	t.excused = t.excused && t.serves()
	if t.serves() && !t.wrote && !t.excused && (t.data == t.w.acknowledged || t.w.moving) {
		t.data = max(t.data, version(10*t.cluster.generation)) + 1
		t.wrote, t.w.acknowledged = true, t.data
	}
	t.w.actors[t.index] = place{t.actors.add(t.actor), point}
	t.emit(t.w)
}

// own returns a call of a method of Own.
func (t turn) own(m method) call {
	return call{
		method: m, clock: t.clock, cluster: t.cluster, memory: memory{t.stored, t.verified}, suspended: t.suspended,
	}
}

// start begins a new process.
func (t turn) start() {
	t.process = process{restarted: t.cluster.id != "" && !t.registered}
	switch {
	case t.role == operator || t.role == recovery:
		t.rest(idle)
	case t.provisional:
		t.consult()
	case !t.registered:
		t.look()
	case t.suspended != 0:
		t.poll()
	default:
		t.call(starting, t.own(ownRead))
	}
}

// exit ends the process in an orderly way. The next one starts at any later time.
func (t turn) exit() {
	t.sync()
	t.start()
}

// startEmpty discards the disk.
func (t turn) startEmpty() {
	t.disk, t.process, t.role, t.strays = disk{}, process{}, majority, false
	t.look()
}

// leave follows the end of the node's generation, or the loss of its disk.
func (t turn) leave() {
	if t.returns {
		t.startEmpty()
		return
	}
	t.actor = actor{lost: t.lost}
	t.rest(idle)
}

// choose takes each step that an actor at rest may take.
func (t turn) choose() {
	switch t.step {
	case idle:
		c := t.contents[t.w.bucket]
		if (t.role == operator || t.role == recovery) && !c.sealed(c.newest) && t.maySeal(c.newest, c.holder) {
			t.call(preparing, call{method: registryNewest})
		}
		return
	case running:
		if t.excused { // it finds the seal, or is restarted
			t.exit()
		}
		if t.role == minority && t.actors.at(t.w.actors[0].actor).cluster != t.cluster { // gossip shows no quorum
			t.poll()
		}
	case deciding:
		wake := t.own(ownWake)
		wake.hibernation = t.number
		t.call(waking, wake)
		if t.role == minority && t.complete {
			t.call(takingOver, t.own(ownTakeOver))
		}
		t.poll()
	}
	t.stop()
}

// stop begins a stop that would hibernate, if the node has one left.
func (t turn) stop() {
	if t.stops > 0 && !t.w.moving {
		t.number, t.complete = 0, false
		t.call(stopping, t.own(ownCurrent))
	}
}

// proceed continues after a call has returned.
func (t turn) proceed(r result) {
	switch t.step {
	case looking:
		t.obeyGround(r)
	case claiming:
		if r.holder == t.cluster.id {
			t.open()
		} else {
			t.look()
		}
	case consulting:
		if r.failed {
			t.consult()
		} else {
			t.call(admitting, call{method: stateAdmit, clock: t.clock, cluster: t.cluster, state: r.state})
		}
	case admitting:
		t.obeyStanding(r.standing)
	case starting:
		t.obeyGeneration(r)
	case polling:
		t.obeyPoll(r)
	case waking:
		t.poll()
		if !r.failed { // a signal has come meanwhile, and stop.finishWake has repeated the claim
			t.stop()
		}
	case takingOver:
		t.poll()
	case adopting:
		t.w.moving = r.failed
		t.carryOn()
	case stopping:
		t.suspendCluster(r)
	case recordingTail:
		t.check(checking)
	case completing:
		if r.failed {
			t.check(checking)
		} else {
			t.check(confirming)
		}
	case checking, confirming:
		t.hibernate(r)
	case preparing:
		t.seal(r.state)
	case sealing:
		t.rest(idle)
	}
}

func (t turn) look()    { t.call(looking, call{method: registryGround}) }
func (t turn) consult() { t.call(consulting, call{method: registryNewest}) }
func (t turn) claim() {
	t.call(claiming, call{method: registryClaim, clock: t.clock, cluster: t.cluster})
}

// obeyGround follows membership's onGround and maybePropose.
func (t turn) obeyGround(g result) {
	proposed := t.cluster.id != ""
	switch {
	case g.failed:
		t.look()
	case proposed && g.holder == t.cluster.id:
		t.open()
	case proposed && g.generation < t.cluster.generation:
		t.claim()
	case proposed:
		t.startEmpty()
	case g.holder != "" && !g.hibernated:
		t.look()
	default:
		t.cluster = cluster{fmt.Sprintf("%s%d(%s)", t.name, g.generation+1, g.snapshot), g.generation + 1, g.snapshot}
		t.data, t.provisional = versionIn(g.snapshot), g.provisional
		if t.provisional {
			t.consult()
		} else {
			t.claim()
		}
	}
}

// obeyStanding follows resume.Run.
func (t turn) obeyStanding(s generation.Standing) {
	switch s {
	case generation.Registered:
		t.open()
	case generation.Overtaken:
		t.startEmpty()
	default:
		t.consult()
	}
}

// open follows the registration of the node's cluster. Only a node's first process serves without another Read.
func (t turn) open() {
	t.registered, t.provisional = true, false
	if t.restarted {
		t.start()
	} else {
		t.verified = true // Memory.Registered
		t.rest(running)
	}
}

// obeyGeneration follows member.awaitGeneration.
func (t turn) obeyGeneration(r result) {
	switch {
	case r.failed && t.strays:
		t.carryOn()
	case r.failed:
		t.call(starting, t.own(ownRead))
	case r.state.Phase == generation.Sealed:
		t.leave()
	case r.state.Resumable():
		t.suspend(r.state.Hibernation)
		t.carryOn()
	default:
		t.carryOn()
	}
}

// carryOn runs the node, or its sleeper if it is suspended.
func (t turn) carryOn() {
	if t.suspended != 0 {
		t.poll()
		return
	}
	t.number, t.complete = 0, false
	t.rest(running)
}

// suspend follows seal.Suspend, and reports whether the node is then suspended for that hibernation.
func (a *actor) suspend(number uint32) bool {
	if number > a.suspended {
		a.suspended, a.wrote = number, false
		a.sync()
		a.witness(stageBefore(number))
	}
	return a.suspended == number
}

// sync follows a durable write, which the store commits after that of Memory.
func (a *actor) sync() {
	if a.strays {
		a.synced = a.stored
	}
}

func (a *actor) witness(s stage) {
	if a.strays {
		a.witnessed = max(a.witnessed, s)
	}
}

func (t turn) poll() {
	t.number, t.complete = t.suspended, false
	t.call(polling, t.own(ownCurrent))
}

// obeyPoll follows sleeper.poll.
func (t turn) obeyPoll(r result) {
	g := r.state
	switch {
	case r.failed:
		t.poll()
	case g.Phase == generation.Sealed || g.Phase == generation.TakenOver:
		t.leave()
	case t.number != t.suspended:
		t.poll()
	case t.number >= g.Hibernation:
		t.complete = g.Resumable() && g.Hibernation == t.number
		t.rest(deciding)
	default:
		if joined := t; g.Phase == generation.Hibernated { // join races with Resume
			joined.suspend(g.Hibernation)
			joined.poll()
		}
		t.suspended = 0
		t.sync()
		t.witness(stageBefore(t.number + 1))
		t.carryOn()
	}
}

// suspendCluster follows the method of that name in package drain.
func (t turn) suspendCluster(r result) {
	g := r.state
	if r.failed {
		t.call(stopping, t.own(ownCurrent))
		return
	}
	t.stops--
	if g.Phase == generation.Sealed && !g.Saved() || !t.suspend(g.Hibernation) {
		t.exit()
		return
	}
	t.number, t.captured = g.Hibernation, t.data
	if t.role == minority && !t.suspendMajority() {
		t.exit()
		return
	}
	t.check(checking)
	if t.tails && !g.Resumable() {
		t.record(recordingTail, ownCompleteWithTail, fmt.Sprintf("base/tails/v%d", t.captured))
	}
}

// suspendMajority is the survey of a stopping minority. The majority obeys it even during a call.
func (t *turn) suspendMajority() bool {
	peer := t.turn(t.w, 0, func(w world) { t.w = w })
	if peer.cluster != t.cluster || !peer.suspend(t.number) {
		return false
	}
	if t.captured = peer.data; peer.step == running {
		peer.poll()
	} else {
		peer.finish(t.w.actors[0].point)
	}
	return true
}

func (t turn) record(s step, m method, snapshot string) {
	c := t.own(m)
	c.hibernation, c.snapshot, t.void = t.number, snapshot, false
	t.call(s, c)
}

func (t turn) check(s step) {
	t.void = t.contents[t.w.bucket].woken[hibernationID{t.cluster.generation, t.number}]
	t.call(s, t.own(ownCurrent))
}

// hibernate follows the method of that name in package drain, and the end of recordTail.
func (t turn) hibernate(r result) {
	if r.failed {
		t.check(checking)
		return
	}
	g := r.state
	recorded := g.Saved() && g.Hibernation == t.number
	if recorded {
		t.report(g)
	}
	if t.step == checking && (!recorded || backup.IsTail(g.Snapshot) && !g.Superseded()) {
		t.record(completing, ownComplete, generation.SnapshotName(fmt.Sprint("v", t.captured), t.number, 1))
		return
	}
	if recorded {
		t.witness(stageBefore(t.number) + 1)
	}
	t.exit()
}

// report is the moment at which a node says that its disk is no longer needed.
func (t *turn) report(g *generation.State) {
	t.w.falseReport = t.void && !g.Superseded() || g.Seal != nil && g.Seal.Lost
	if old := t.w.reported; old.generation < g.Number || old.generation == g.Number && old.number < t.number {
		t.w.reported = hibernationID{g.Number, t.number}
	}
}

func (t turn) maySeal(number uint32, cluster string) bool {
	return number != 0 && number <= t.hasty || t.isLost(t.w, cluster)
}

// seal follows backupctl.SealLost and Recoverer.attempt. The snapshot is one that they have made from the log, or that
// of a hibernation.
func (t turn) seal(s *generation.State) {
	if s == nil || s.Phase == generation.Absent || s.Phase == generation.Sealed || !t.maySeal(s.Number, s.Cluster) {
		t.rest(idle)
		return
	}
	c := call{method: operatorEnd, clock: t.clock, state: s, snapshot: fmt.Sprintf("v%d-folded", 10*s.Number+9)}
	if t.role == recovery {
		c.method = recoveryEnd
	}
	t.call(sealing, c)
	if s.Snapshot != "" && !backup.IsTail(s.Snapshot) {
		c.snapshot = s.Snapshot
		t.call(sealing, c)
	}
}
