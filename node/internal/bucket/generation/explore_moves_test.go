package generation_test

// This file has the state of the whole system, and the moves and faults that change it.

// place is where an actor is: its own state, and the point of its call if it is in one.
type place struct{ actor, point id }

// world is one state of the search.
type world struct {
	actors [3]place
	bucket id
	// stray is the empty or outdated bucket that the first actor has started on.
	stray id
	// late is a write that its sender has given up, and that may still take effect.
	late id

	// acknowledged is the data that clients may expect.
	acknowledged version
	// reported is the last hibernation that a node has reported, until the old disks or a successor have resumed.
	reported    hibernationID
	falseReport bool
	// moving is true from an operator's decision to use the stray bucket until Adopt has succeeded.
	moving bool
}

type moveKind string

const (
	served   moveKind = ""
	proceeds moveKind = "proceeds"
	arrives  moveKind = "the delayed write arrives"
	remounts moveKind = "restarts on the right bucket"
	adopts   moveKind = "is told to adopt its bucket"

	// These are the faults.
	replyLost   moveKind = "the reply is lost"
	delayed     moveKind = "the request times out, and is delayed"
	conflict    moveKind = "409"
	refused     moveKind = "the request fails for good"
	crashes     moveKind = "crashes"
	losesDisk   moveKind = "loses its disk"
	startsWrong moveKind = "restarts on an empty or outdated bucket"
)

type move struct {
	index   int
	kind    moveKind
	request id
}

type visitor func(world, move)

func (x *explorer) turn(w world, index int, emit func(world)) turn {
	return turn{explorer: x, w: w, index: index, actor: *x.actors.at(w.actors[index].actor), emit: emit}
}

func (x *explorer) pending(w *world, index int) []id {
	if p := w.actors[index].point; p != 0 {
		return x.points[p].pending
	}
	return nil
}

// bucketOf returns the bucket that an actor uses.
func (x *explorer) bucketOf(w *world, index int) *id {
	if index == 0 && w.stray != 0 {
		return &w.stray
	}
	return &w.bucket
}

// waits reports whether an actor is kept from a bucket that a serving disk has yet to adopt. An empty node would find
// nothing there that could stop it.
func (x *explorer) waits(w *world, index int) bool {
	disk := x.actors.at(w.actors[0].actor)
	return w.moving && index > 0 && disk.registered && disk.suspended == 0
}

// settled returns a pending request whose reply no other move can change, if there is one. Such a request commutes
// with all other moves, and nothing observes it until its call returns, which is a move of its own. So the orders in
// which it comes later lead to no other outcome, and the search takes it first.
func (x *explorer) settled(w *world) (index int, request id) {
	for i := range x.cast {
		for _, r := range x.pending(w, i) {
			if !x.waits(w, i) && x.apply(*x.bucketOf(w, i), r).settled {
				return i, r
			}
		}
	}
	return 0, 0
}

// settle takes the settled requests of w at which no fault makes a difference, so that the search need not store the
// worlds between them.
func (x *explorer) settle(w world) world {
	for {
		i, r := x.settled(&w)
		if r == 0 {
			return w
		}
		matters := false
		if x.requestFaults(w, i, r, func(world, move) { matters = true }); matters {
			return w
		}
		x.serve(w, i, r, func(next world, _ move) { w = next })
	}
}

// moves visits each world that follows w without a fault.
func (x *explorer) moves(w world, visit visitor) {
	if i, r := x.settled(&w); r != 0 {
		x.serve(w, i, r, visit)
		return
	}
	for i := range x.cast {
		if !x.waits(&w, i) {
			x.movesOf(w, i, visit)
		}
	}
	if w.late != 0 {
		next := w
		x.store(&next, &next.bucket, w.late)
		visit(next, move{kind: arrives, request: w.late})
	}
	if w.stray != 0 || w.moving {
		x.repairs(w, visit)
	}
}

func (x *explorer) movesOf(w world, index int, visit visitor) {
	pending := x.pending(&w, index)
	for _, r := range pending {
		x.serve(w, index, r, visit)
	}
	if len(pending) > 0 {
		return
	}
	t := x.turn(w, index, func(next world) { visit(next, move{index: index, kind: proceeds}) })
	if w.actors[index].point == 0 {
		t.choose()
		return
	}
	t.takeMemory()
	t.proceed(x.points[w.actors[index].point].result)
}

// takeMemory updates the actor with what its call has done to its Memory so far.
func (t *turn) takeMemory() {
	if p := t.w.actors[t.index].point; p != 0 && t.registered {
		t.stored, t.verified = t.points[p].memory.stored, t.points[p].memory.verified
	}
}

func (x *explorer) serve(w world, index int, request id, visit visitor) {
	answer := x.store(&w, x.bucketOf(&w, index), request)
	w.actors[index].point = x.follow(w.actors[index].point, exchange{request, answer})
	visit(w, move{index, served, request})
}

// store applies a request to one of the buckets of w, and returns the reply.
func (x *explorer) store(w *world, bucket *id, request id) id {
	e := x.apply(*bucket, request)
	if e.after == *bucket {
		return e.reply
	}
	before, after := x.contents[*bucket], x.contents[e.after]
	*bucket = e.after
	if w.late != 0 && x.apply(w.bucket, w.late).settled {
		w.late = 0
	}
	for number, seal := range after.seals {
		if seal.Lost && !before.sealed(number) {
			x.announceLoss(w, seal.Cluster, seal.Snapshot)
		}
	}
	return e.reply
}

// announceLoss follows the seal of an operator or a recovery. They assert that the cluster's nodes are lost or ended,
// and tell the clients that the snapshot is all there is.
func (x *explorer) announceLoss(w *world, cluster, snapshot string) {
	w.acknowledged = versionIn(snapshot)
	for i := range x.cast {
		a := *x.actors.at(w.actors[i].actor)
		if a.cluster.id == cluster && (a.serves() || w.actors[i].point != 0) {
			a.excused = true
			w.actors[i].actor = x.actors.add(a)
		}
	}
}

func (x *explorer) isLost(w world, cluster string) bool {
	for i := range x.cast {
		if cluster != "" && x.actors.at(w.actors[i].actor).lost == cluster {
			return true
		}
	}
	return false
}

// repairs visits the two ways on from a wrong bucket: a restart on the right one, and kai backup register.
func (x *explorer) repairs(w world, visit visitor) {
	if w.stray != 0 {
		t := x.turn(w, 0, func(next world) { visit(next, move{kind: remounts}) })
		t.takeMemory()
		t.w.stray = 0
		t.start()
	}
	a, c := x.actors.at(w.actors[0].actor), x.contents[w.bucket]
	between := a.step == running || a.step == polling // Adopt replaces the poll, which only reads
	if !a.strays || !between || w.stray != 0 && c.sealed(1) {
		return
	}
	if w.stray != 0 { // the operator vouches that nothing uses the previous bucket again
		w.bucket, w.stray, w.late, w.reported, w.moving = w.stray, 0, 0, hibernationID{}, true
		for i := 1; i < len(x.cast); i++ {
			x.turn(w, i, func(next world) { w = next }).startEmpty()
		}
	}
	t := x.turn(w, 0, func(next world) { visit(next, move{kind: adopts}) })
	t.takeMemory()
	t.verified = false
	t.call(adopting, t.own(ownAdopt))
}

// faults visits each world that follows w through one fault.
func (x *explorer) faults(w world, visit visitor) {
	if i, r := x.settled(&w); r != 0 {
		x.requestFaults(w, i, r, visit)
		return
	}
	for i := range x.cast {
		if x.waits(&w, i) {
			continue
		}
		for _, r := range x.pending(&w, i) {
			x.requestFaults(w, i, r, visit)
		}
		if x.actors.at(w.actors[i].actor).step != idle {
			x.nodeFaults(w, i, visit)
		}
	}
}

func (x *explorer) requestFaults(w world, index int, request id, visit visitor) {
	fail := func(next world, kind moveKind, failure id) {
		e := exchange{request, failure}
		if next.actors[index].point = x.follow(w.actors[index].point, e); next != w {
			visit(next, move{index, kind, request})
		}
	}
	applied := w
	x.store(&applied, x.bucketOf(&applied, index), request)
	fail(applied, replyLost, x.noReply)
	if x.requests.at(request).verb == create {
		fail(w, conflict, x.conflict)
	}
	if x.refusals {
		fail(w, refused, x.denied)
		fail(applied, refused, x.denied) // after an attempt whose reply was lost
	}
	if x.mayDelay(&w, index, request) {
		next := w
		next.late = request
		fail(next, delayed, x.noReply)
	}
}

func (x *explorer) mayDelay(w *world, index int, request id) bool {
	return w.late == 0 && x.bucketOf(w, index) == &w.bucket && x.apply(w.bucket, request).after != w.bucket
}

// nodeFaults ends an actor's process. A write that it has sent may be dropped, or arrive at any later time.
func (x *explorer) nodeFaults(w world, index int, visit visitor) {
	x.kill(w, index, visit)
	for _, r := range x.pending(&w, index) {
		if next := w; x.mayDelay(&w, index, r) {
			next.late = r
			x.kill(next, index, visit)
		}
	}
}

func (x *explorer) kill(w world, index int, visit visitor) {
	as := func(kind moveKind) turn {
		t := x.turn(w, index, func(next world) { visit(next, move{index: index, kind: kind}) })
		t.takeMemory()
		return t
	}
	t := as(crashes)
	t.exit()
	if t.strays && t.stored != t.synced { // Memory does not wait for the disk
		t.stored = t.synced
		t.start()
	}
	if t := as(losesDisk); t.mortal && t.cluster.id != "" {
		t.mortal, t.lost, t.name = false, t.cluster.id, t.name+"'"
		t.leave()
	}
	if t := as(startsWrong); t.strays && w.stray == 0 && !w.moving {
		t.stored = t.synced
		for at := range max(t.witnessed, 1) {
			t.w.stray = x.earlier(w.bucket, at)
			t.start()
		}
	}
}
