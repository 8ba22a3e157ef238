package quorum

import (
	"bytes"
	"slices"
	"sync"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/base/invariant"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/session"
	"kai/node/internal/wire/arrival"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

const (
	// maxOrdered and maxOrderedBytes bound a batch, and with it the time for which its keys are held. The bytes bound
	// both the values that it brings and those that it reads from a replica, so it writes at most twice as many.
	maxOrdered      = 128
	maxOrderedBytes = 1 << 20
	// maxHeldBytes bounds the key and stored value of one hold. Larger ones are written one at a time.
	maxHeldBytes = 64 << 10
	// holdShare is the part of the request timeout for which others wait for a hold.
	holdShare = 8
	// holdRounds is the life of a hold, in rounds, where those are too slow for holdShare.
	holdRounds = 4
	// maxHoldLife is the longest that a replica lets them wait, whatever the holder asks for.
	maxHoldLife = time.Second
	// orderedShare is the part of the request timeout after which Execute defers the rest of an ordered group.
	orderedShare = 20
	// noSlot is the slot of a node that has not claimed one, and must not propose.
	noSlot = ^uint16(0)
)

// executeInOrder is Execute for a group of mutations that take effect in order; see session.Client.InOrder.
//
//go:noinline
func (s *Session) executeInOrder(ops []record.Op, results []record.Result) {
	t := s.beginTurn(ops)
	defer s.endTurn(t)
	shortest := max(min(len(ops), session.MinOrdered), 2) // a short group saves a sync too
	for len(ops) > 0 {
		n := 0
		if o := &s.ordering; o.singles > 0 {
			o.singles--
		} else if len(ops) >= shortest && s.c.mayHold() {
			n = s.runAgainstRivals(ops[:min(len(ops), maxOrdered>>o.halvings)], results, t)
		}
		if n == 0 {
			n = s.runJoined(ops, results)
		}
		if n == 0 {
			n = s.segment(ops[:1])
			began := s.ended
			s.run(ops[:1], results[:1])
			s.ordering.timeSingle(s.ended-began, results[0])
		}
		s.settleLate(ops[:n], results[:n])
		if results[n-1].Status == record.Unavailable || s.ended-t.began > s.c.opts.Timeout/orderedShare {
			session.Refuse(results[n:], record.Deferred)
			return
		}
		ops, results = ops[n:], results[n:]
	}
}

// mayHold reports whether this node may hold keys. A node that is known to be slow does not make others wait for it.
func (c *Coordinator) mayHold() bool {
	self := c.self.Load()
	return c.ownSlot() != noSlot && !c.pulse.stale(clock.Now()) &&
		(self == nil || !self.HandedOver.Load())
}

// batch is mutations that take effect at one instant: all keys are held, and then all are written. See "Ordered
// batches" in DESIGN.md.
type batch struct {
	s        *Session
	era      uint32
	deadline time.Time
	cutoff   time.Time // zero if it gets no overtime
	keys     []heldKey // in the order of their first mutations
	members  []batchMember
	limit    int // see ordering.holdLimit
	refused  int // holds, not counting those of large values
}

// batchMember is one mutation of a batch.
type batchMember struct {
	*forward
	key int // in keys
}

// heldKey is the work of a batch on one key.
type heldKey struct {
	*lane   // not in the table of lanes: only its memory is used. Its batch is the key's mutations.
	g       *Group
	first   int // the index of its first mutation
	ballot  record.Ballot
	version record.Version
	round   *round // the current one, or nil
	holders mask   // the members that confirmed the hold in time
	agreed  bool   // a write quorum has the state
	fold    fold
	// inOrder says that a quorum of holders finished the key. effect says that its mutations cannot be run again.
	inOrder, effect bool
	late            bool // see finishKey
	// overdue says that the quorum took longer than a round may (see roundTime), so another round must confirm it.
	overdue bool
	// unsent is the holders whose links had no room for request.
	unsent  mask
	request *message.Request
}

var batches = sync.Pool{New: func() any { return new(batch) }}

// runBatch decides a prefix of ops, which may be empty, and returns its length.
func (s *Session) runBatch(ops []record.Op, results []record.Result) int {
	c, b := s.c, batches.Get().(*batch)
	s.began = s.ended
	b.s, b.era, b.deadline = s, c.Era(), clock.Time(s.began+c.opts.Timeout)
	b.cutoff = c.cutoff(&ops[0], b.deadline)
	b.limit, b.refused = s.ordering.holdLimit(), 0
	planned := b.plan(ops)
	life := min(c.opts.Timeout/holdShare, maxHoldLife)
	life = max(life, min(holdRounds*s.ordering.slowRound, c.opts.Timeout/2, maxHoldLife))
	n := b.hold(life)
	s.ordering.timeHolds(clock.Now()-s.began, life)
	// After a pause the holds may be about to end. Nothing has been proposed yet, so giving up costs nothing.
	if n = b.apply(n); clock.Now()-s.began > life/2 {
		n = 0
	}
	b.write(n)
	n = b.settle(n)
	s.ended = clock.Now()
	s.slots = slices.Grow(s.slots[:0], n)[:n] // flights report their number
	for i, m := range b.members[:n] {
		if !b.keys[m.key].inOrder {
			c.counters.OutOfOrder.Add(1)
			m.m.res = record.Result{Status: record.Unknown, Detail: whyOrder}
		}
		results[i] = m.m.res
		s.traceMutation(m.forward, &ops[i], s.ended-s.began)
	}
	for i, m := range b.members[n:planned] {
		s.traceAbandoned(m.forward, &ops[n+i], s.ended-s.began)
	}
	if s.ordering.learn(max(planned, 1), n, len(b.keys), b.refused); n > 0 {
		c.counters.OrderedBatches.Add(1)
		c.counters.OrderedMutations.Add(uint64(n))
		c.counters.Mutations.Add(uint64(n))
	}
	b.recycle()
	return n
}

// plan sorts a prefix of ops by key, and returns its length.
func (b *batch) plan(ops []record.Op) int {
	s, c, size := b.s, b.s.c, 0
	for i := range ops {
		op, hash := &ops[i], ring.Hash(ops[i].Key)
		p, g := c.group(hash)
		if size += len(op.Value); g == nil || c.quorumDown(g, op) || i > 0 && size > maxOrderedBytes {
			break
		}
		at := 0
		for ; at < len(b.keys) && (b.keys[at].hash != hash || !bytes.Equal(b.keys[at].key, op.Key)); at++ {
		}
		if at == maxOrderedBytes/b.limit {
			break
		}
		if at == len(b.keys) {
			l := c.lanes.free.Get().(*lane)
			l.key, l.hash, l.p, l.era, l.batch = append(l.key[:0], op.Key...), hash, p, b.era, l.batch[:0]
			l.prepared, l.limit = true, uint32(b.limit)
			b.keys = append(b.keys, heldKey{lane: l, g: g, first: i})
		}
		f, k := s.newForward(p, op, hash, b.deadline, s.traceBegin(op)), &b.keys[at]
		f.m.done, f.m.sequenced = b, true
		if len(k.batch) > 0 && f.m.arrival.Policy != arrival.Apply { // it must not precede those
			f.m.arrival.Policy = arrival.Report
		}
		f.m.cutoff = b.cutoff
		shared := append(k.batch, &f.m)
		if foldable(shared) < len(shared) {
			break
		}
		k.batch, b.members = shared, append(b.members, batchMember{f, at})
	}
	return len(b.members)
}

// hold asks for all holds at once, and returns how many mutations precede the first key that is not held.
func (b *batch) hold(life time.Duration) int {
	began := clock.Now()
	for i := range b.keys {
		k := &b.keys[i]
		stamp, err := b.stampFor(i)
		if err != nil {
			break
		}
		k.ballot = record.Ballot{Epoch: k.g.conf.Epoch, Stamp: stamp}
		prepare := message.Request{
			Kind: message.Prepare, Hold: true, Ballot: k.ballot, Arrival: b.s.c.askForMark(k.batch),
			Bulk: b.limit > BulkBytes,
		}
		field.SetSizeLimit(&prepare, uint32(b.limit))
		k.headOnly = k.needsNoValue(k.batch)
		field.SetKnownState(&prepare, b.s.c.offerState(k.lane, k.g, &k.batch[0].op, false))
		b.ask(k, &prepare, bothQuorums, life)
	}
	b.s.flush()
	held := 0
	for ; held < len(b.keys) && b.keys[held].round != nil; held++ {
		won := b.keys[held].round.await(began + life/2)
		if !won {
			break
		}
	}
	// Only holders count later, so with just a quorum of them the loss of one would leave the order in doubt. The
	// batch therefore waits for every member that is well, and ends at a key that one of them has contested.
	now := clock.Now()
	for i := range b.keys[:held] {
		b.keys[i].round.awaitPrompt(now, life/4)
	}
	n, largest := len(b.members), uint32(0)
	for i := range b.keys {
		k := &b.keys[i]
		if k.round == nil {
			n = min(n, k.first)
			continue
		}
		k.round.close()
		k.holders = k.round.ok
		contested := (k.round.nacked&^k.round.beyond | k.round.busy | k.round.otherEpoch) & k.round.wanted
		size := uint32(k.round.size)
		if len(k.round.state) > 0 {
			size = max(size, record.Holds(k.key, k.round.state))
		} else if k.round.recalls(k.lane) {
			size = max(size, record.Holds(k.key, k.local.record))
		}
		largest = max(largest, size)
		if k.round.nacked|k.round.busy != 0 && int(size) <= b.limit {
			b.refused++
		}
		if i >= held || contested != 0 || k.round.outdated != 0 || int(size) > b.limit || k.readState(k.round) != nil {
			n = min(n, k.first)
		}
		// If the value stays, only the members that have it can accept.
		if isOmitted(k.state.Value) && !k.g.writes(k.round.atMax) {
			n = min(n, k.first)
		}
		k.agreed = b.s.c.settled(k.lane, k.g, k.batch, k.round.atMax)
		k.endRound()
	}
	b.s.ordering.largest = largest
	return n
}

// stampFor returns the stamp of key i's ballot. The keys of a partition have one ballot, because they may share the
// replicas' promises and would otherwise outbid each other.
func (b *batch) stampFor(i int) (record.Stamp, error) {
	for k := range i {
		if b.keys[k].p == b.keys[i].p {
			return b.keys[k].ballot.Stamp, nil
		}
	}
	return b.s.c.opts.Stamps.Next(b.keys[i].p, b.s.c.ownSlot())
}

// apply computes the new states from the first n mutations, and returns for how many of them that was possible.
func (b *batch) apply(n int) int {
	c := b.s.c
	n = b.admitLate(n)
	for i := 0; i < len(b.keys) && b.keys[i].first < n; i++ {
		var err error
		if b.keys[i].version, err = c.nextVersion(b.keys[i].lane); err != nil {
			n = b.keys[i].first
		}
	}
	b.cut(n)
	for i := 0; i < len(b.keys) && b.keys[i].first < n; i++ {
		k := &b.keys[i]
		k.fold = c.apply(k.lane, k.batch, k.version)
		k.fold.supersede(k.batch, k.version, k.ballot.Stamp)
	}
	return n
}

// cut drops the mutations from n on.
func (b *batch) cut(n int) {
	for _, m := range b.members[n:] {
		k := &b.keys[m.key]
		k.batch = k.batch[:len(k.batch)-1]
	}
	b.members = b.members[:n]
}

// write proposes the keys of the first n mutations, releases all others, and waits for the outcomes.
func (b *batch) write(n int) {
	c := b.s.c
	timeout := time.Until(b.deadline) - c.opts.Timeout/4 // the rest is for settle
	until := clock.Now() + timeout
	if !b.cutoff.IsZero() {
		timeout += c.overtime()
	}
	for i := range b.keys {
		switch k := &b.keys[i]; {
		case k.first >= n:
			c.release(k.p, k.g, k.holders, k.key, k.ballot, b.s)
		case !k.fold.wrote && k.agreed: // the answers stand if the state was held until now
			b.ask(k, &message.Request{Kind: message.Release, Ballot: k.ballot}, writeQuorum, timeout)
		default:
			if invariant.Enabled {
				k.checkProposal(k.g, k.batch, k.fold, k.ballot, k.version)
			}
			k.encode(k.ballot)
			note := c.writeNote(k.lane, k.g, k.batch, k.fold, k.version)
			accept := message.Request{Kind: message.Accept, Hold: true, Record: k.enc, Items: note}
			accept.Arrival = k.nextReplaced
			c.markTouch(k.lane, &accept)
			b.ask(k, &accept, writeQuorum, timeout)
		}
	}
	b.s.flush()
	for b.resend() && clock.Now() < until {
		time.Sleep(minBackoff)
	}
	for i := 0; i < len(b.keys) && b.keys[i].first < n; i++ {
		k := &b.keys[i]
		b.awaitAccepts(k, until)
		k.round.close()
		k.inOrder = k.round.won()
		if invariant.Enabled {
			k.checkOrder()
		}
		if k.unsent != 0 { // nothing else would end these holds
			c.release(k.p, k.g, k.unsent, k.key, k.ballot, nil)
		}
		k.overdue = k.inOrder && k.fold.wrote && k.round.heard-k.round.began > c.opts.Timeout
		k.effect = k.inOrder || k.fold.wrote && !k.round.harmless()
		if k.effect && !k.inOrder || k.overdue {
			k.fold.remember(k.batch, k.version, anyEra)
		}
		k.endRound()
	}
}

// resend repeats the requests that full links have refused, and reports whether one still waits for room. The key stays
// held meanwhile. Giving up instead would let the batch's other writes take effect before this one.
func (b *batch) resend() (waiting bool) {
	for i := range b.keys {
		if k := &b.keys[i]; k.unsent != 0 && k.round.resend(k.request, k.unsent, b.s) {
			k.unsent = k.round.unsent(k.unsent)
			waiting = waiting || k.unsent != 0
		}
	}
	b.s.flush()
	return waiting
}

// ask starts a round for k. The session's next flush sends it.
func (b *batch) ask(k *heldKey, req *message.Request, enough func(*Group, mask) bool, timeout time.Duration) {
	req.Era, req.Hash, req.Key = b.era, k.hash, k.key
	k.round = b.s.c.newRound(k.p, k.g, req, enough, timeout, traceOf(k.batch))
	if req.Kind == message.Prepare {
		k.round.hold, k.round.key = k.ballot, append(k.round.key, k.key...)
		k.round.send(req, b.s)
		return
	}
	k.round.holders = k.holders
	k.round.send(req, b.s)
	k.unsent = k.round.unsent(k.holders)
	if k.unsent != 0 {
		k.request = new(*req)
	}
}

func (k *heldKey) endRound() {
	for _, m := range k.batch {
		m.traceRound(k.round)
	}
	k.round.release()
	k.round = nil
}

func (b *batch) recycle() {
	for _, k := range b.keys {
		clear(k.batch[:cap(k.batch)])
		k.lane.recycle()
		b.s.c.lanes.free.Put(k.lane)
	}
	clear(b.keys)
	clear(b.members[:cap(b.members)])
	b.s, b.keys, b.members = nil, b.keys[:0], b.members[:0]
	batches.Put(b)
}

// release ends a hold at the given members without waiting for them. s, if not nil, flushes the links.
func (c *Coordinator) release(p ring.Partition, g *Group, members mask, key []byte, b record.Ballot, s *Session) {
	call := c.call()
	defer c.recycle(call)
	for i, m := range g.members {
		if !members.has(i) {
			continue
		}
		call.Completion = ignore{}
		call.Request = message.Request{
			Kind: message.Release, Partition: p, Epoch: g.conf.Epoch, Hash: ring.Hash(key), Key: key, Ballot: b,
			Timeout: c.opts.Timeout,
		}
		if m.replica.Send(call); s != nil {
			s.touch(m.replica, i == g.self)
		} else {
			m.replica.Flush()
		}
	}
}
