package quorum

import (
	"slices"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/base/invariant"
	"kai/node/internal/wire/arrival"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// lineageAge is how many request timeouts a version stays in a record's lineage: no operation
// looks for itself after its own cutoff.
const lineageAge = 10

// decide runs CASPaxos rounds until every mutation of the batch is decided.
func (c *Coordinator) decide(l *lane, batch []*mutation) {
	why := failedDeadline
	useSticky := true
	l.sendsValue = false
	_, first := c.group(l.hash)
	c.extend(first, 0, batch) // for the time in the lane's queue
	for try := 0; ; try++ {
		if batch = c.undecided(batch, why); len(batch) == 0 {
			return
		}
		if try > 0 {
			c.counters.Retries.Add(1)
		}
		if try > 0 || l.contested() { // an express round comes before the first try
			c.backoff(l, batch, try)
			if l.outbid {
				c.leap(l.p, try)
			}
		}
		// A round uses one group, because its prepare and accept must not straddle epochs. If the partition has moved
		// away meanwhile, this node continues to coordinate without being a replica.
		_, g := c.group(l.hash)
		if batch = c.failFast(g, batch); len(batch) == 0 {
			return
		}
		l.refusing = 0
		t := c.try(l, g, batch, useSticky)
		c.extend(g, l.refusing, batch)
		if t.oversize != 0 {
			batch, try = refuseOversize(batch, t.oversize), try-1
			continue
		}
		if t.replacedCopy {
			finishRenewals(batch)
		}
		if t.why != 0 {
			why = t.why
		}
		// These failures outlast the request timeout, but another coordinator may not have them.
		if t.why == failedClock || t.why == failedStamp && len(g.members) > 1 {
			batch = refuse(batch, t.why)
		}
		if why == failedFull { // outlasts the request timeout, whoever coordinates
			for _, m := range batch {
				if m != nil {
					c.give(m, why)
				}
			}
			return
		}
		useSticky = false
		if t.again {
			try = -1 // the sticky state could not answer; ask the quorum, without waiting
		}
	}
}

// refuse hands back the mutations that were never proposed, so that their sessions ask another coordinator. It returns
// the others.
func refuse(batch []*mutation, why failure) []*mutation {
	keep := batch[:0]
	for _, m := range batch {
		switch {
		case m == nil:
		case len(m.attempts) > 0 || m.rewrite:
			keep = append(keep, m)
		default:
			m.decide(record.Result{Detail: why.String()})
		}
	}
	return keep
}

// failFast hands back the mutations whose quorum is known to be down, and returns the others. One that may have been
// accepted somewhere goes on until its deadline, because its outcome can still become known. So does a sequenced one,
// which must not be separated from the others.
func (c *Coordinator) failFast(g *Group, batch []*mutation) []*mutation {
	keep := batch[:0]
	for _, m := range batch {
		if m.rewrite || m.sequenced || len(m.attempts) > 0 || !c.quorumDown(g, &m.op) {
			keep = append(keep, m)
		} else { // another coordinator may reach more replicas
			m.decide(record.Result{Detail: failedDown.String()})
		}
	}
	return keep
}

// undecided fails the mutations that are past their deadline or have too few intact replicas, and
// returns those that are still pending.
func (c *Coordinator) undecided(batch []*mutation, why failure) []*mutation {
	now := time.Now()
	keep := batch[:0]
	for _, m := range batch {
		switch {
		case m == nil:
		case why == failedCorrupt && len(m.attempts) == 0: // a repair outlasts the request timeout
			m.decide(record.Result{Status: record.Corrupt, Detail: why.String()})
		case now.Before(m.deadline):
			keep = append(keep, m)
		default:
			c.give(m, why)
		}
	}
	return keep
}

// roundTimeout is the most time that any mutation of the batch has for a round.
func (c *Coordinator) roundTimeout(g *Group, batch []*mutation) (d time.Duration) {
	now := clock.Now()
	for _, m := range batch {
		d = max(d, c.roundTime(g, m.began, now, m.deadline, m.cutoff))
	}
	return d
}

type tried struct {
	chosen   bool   // a write quorum has accepted the proposal
	again    bool   // ask again at once, without the sticky state
	oversize uint64 // see lane
	why      failure

	replacedCopy bool // see round.replacedCopy
}

// try is one CASPaxos round for the batch: learn the state, apply, propose.
func (c *Coordinator) try(l *lane, g *Group, batch []*mutation, useSticky bool) tried {
	b, agreed, isSticky := record.Ballot{}, false, false
	l.limitTo(batch)
	l.headOnly = !l.sendsValue && l.needsNoValue(batch)
	if useSticky && witnesses(g, batch) == 0 {
		b, isSticky = c.fromSticky(l, g, true)
		isSticky = isSticky && c.recallReplaced(l, batch)
	}
	if l.oversize != 0 {
		return tried{oversize: l.oversize}
	}
	if l.prepared = !isSticky; isSticky {
		c.counters.StickyRounds.Add(1)
		l.era = max(c.Era(), c.recordEra(l.state.Era))
	} else {
		var why failure
		if b, agreed, why = c.prepare(l, g, batch, useSticky); why != 0 {
			return tried{why: why, oversize: l.oversize}
		}
	}
	c.trace(l, g, batch)
	id, err := c.nextVersion(l)
	if err != nil {
		return tried{why: failedStamp}
	}
	f := c.apply(l, batch, id)
	f.supersede(batch, id, b.Stamp)
	f.mustWrite = f.mustWrite || !f.wrote && c.foundLate(l, batch)
	if !f.wrote && !f.mustWrite && agreed {
		if invariant.Enabled {
			l.checkUnwritten(batch, f)
		}
		// The promise was given and not used: it serves the key's next mutation.
		c.keepPromise(l, b)
		f.answer(batch)
		return tried{}
	}
	if isSticky && !f.wrote { // a negative answer needs a quorum
		return tried{again: true}
	}
	if l.prepared && !l.unanimous && l.keepsOmitted() { // some replicas need the value
		l.sendsValue = true
		return tried{again: true}
	}
	if f.mustWrite {
		c.counters.Rewrites.Add(1)
	}
	t := c.propose(l, g, batch, f, b, id)
	if !isSticky && t.chosen { // any sooner, a new promise of the partition would outbid this proposal
		c.missedWide(l.p, g)
	}
	return t
}

// witnesses returns the members of g that the batch's prepare must include.
func witnesses(g *Group, batch []*mutation) (all mask) {
	for _, m := range batch {
		if m.witness != "" {
			all |= g.named(m.witness)
		}
	}
	return all
}

// prepare asks for promises and fills l.state with the newest accepted state of a read quorum.
// agreed means that enough members reported that state (see settled). If it fails because of l.limit, it sets
// l.oversize. Only the first try waits for the local disk beforehand.
func (c *Coordinator) prepare(
	l *lane, g *Group, batch []*mutation, first bool,
) (b record.Ballot, agreed bool, why failure) {
	stamp, err := c.opts.Stamps.Next(l.p, c.ownSlot())
	if err != nil {
		return b, false, failedStamp
	}
	b = record.Ballot{Epoch: g.conf.Epoch, Stamp: stamp}
	l.era = c.Era()
	req := message.Request{Kind: message.Prepare, Era: l.era, Hash: l.hash, Key: l.key, Ballot: b}
	field.SetKnownState(&req, c.offerState(l, g, &batch[0].op, first))
	field.SetSizeLimit(&req, l.limit)
	req.Arrival = c.askForMark(batch)
	if l.oversize != 0 {
		return b, false, failedDeadline
	}
	// The reply has the old value, which is probably as large as the new one, or else as its grant.
	req.Bulk = len(batch[0].op.Value) >= BulkBytes || l.limit > freeBytes
	c.counters.Rounds.Add(1)
	enough := readQuorum
	if needed := witnesses(g, batch); needed != 0 {
		enough = func(g *Group, m mask) bool { return g.reads(m) && m&needed == needed }
	}
	r := c.newRound(l.p, g, &req, enough, c.roundTimeout(g, batch), traceOf(batch))
	defer r.release()
	if r.run(&req) && req.Arrival.Effect == arrival.Missed { // the other answers save a delete that misses its write
		now := clock.Now()
		r.awaitPrompt(now, min(max(now-r.began, minHedge), maxMissWait))
	}
	r.close()
	l.noteOutcome(r, b)
	for _, m := range batch {
		m.traceRound(r)
	}
	if !r.won() || r.outdated != 0 {
		switch {
		case l.limit != 0 && r.size > uint64(l.limit):
			l.oversize = r.size
		case r.clockRejected != 0 || !g.reads(g.all()&^r.beyond):
			return b, false, failedClock
		case g.damaged(r.corrupt):
			return b, false, failedCorrupt
		}
		return b, false, failedDeadline
	}
	if l.readState(r) != nil {
		return b, false, failedCorrupt
	}
	return b, c.settled(l, g, batch, r.atMax), 0
}

// fold is what a batch makes of a state.
type fold struct {
	wrote     bool // the state changed
	mustWrite bool // the state must be written even if unchanged, so that it supersedes failed proposals
	res       []record.Result
	did       []bool // by mutation: it changed the state in this fold
}

// apply runs the batch on l.state in order; the outcome is l.next. Mutations found in the state's
// lineage are answered as their earlier proposal would have been.
func (c *Coordinator) apply(l *lane, batch []*mutation, id record.Version) fold {
	l.res = slices.Grow(l.res[:0], len(batch))[:len(batch)]
	l.did = slices.Grow(l.did[:0], len(batch))[:len(batch)]
	clear(l.res)
	clear(l.did)
	f := fold{res: l.res, did: l.did}
	now := c.now()
	l.next, l.nextReplaced = l.state, l.replaced
	flushed := l.next.Flush(l.key, l.era)
	for i, m := range batch {
		m.recorded, m.unclear, m.yielded, m.version = false, false, false, id
		if len(m.attempts) > 0 || m.ticket.ID != 0 {
			var known bool
			if f.res[i], known = c.earlier(l, m); known {
				continue
			}
			// An own proposal lies on a minority, perhaps. Whatever is answered now must be written
			// at this higher ballot first, or that proposal could be adopted later.
			f.mustWrite = f.mustWrite || len(m.attempts) > 0
		}
		var wrote bool
		f.mustWrite = f.mustWrite || m.rewrite
		f.res[i], wrote = c.applyOne(l, m, id, now)
		// Even a takeover that changes nothing leaves a version, or an earlier coordinator could still apply it.
		wrote = wrote || m.ticket.Takeover
		f.did[i], m.recorded = wrote, wrote
		f.wrote = f.wrote || wrote || flushed && m.op.Mutates() // any mutation reclaims a flushed value
	}
	if !f.wrote {
		l.next = l.state
		return f
	}
	if !record.Internal(l.key) {
		l.next.Era = l.era
	}
	age := lineageAge * c.opts.Timeout
	l.recent = l.next.Succeed(id, record.NewStamp(record.Ticks(c.opts.Wall().Add(-age)), 0), l.recent)
	return f
}

// earlier returns the answer to a mutation that must not be applied in this round, because l.state contains it or may.
func (c *Coordinator) earlier(l *lane, m *mutation) (res record.Result, known bool) {
	a, folded := m.lookup(&l.state)
	if m.traced != nil {
		a, folded = m.traced.attempt, m.traced.folded
	}
	switch {
	case folded == record.IsFolded && a.era < l.era && !record.Internal(l.key):
		// It is flushed now. It may have been seen before that, or have begun after the flush.
		if len(m.attempts) == 0 { // the coordinator that proposed it may know
			return record.Result{Detail: whyFlushed}, true
		}
		return record.Result{Status: record.Unknown, Detail: whyFlushed}, true
	case folded == record.IsFolded:
		m.recorded = true
		return a.res, true
	case folded == record.NotFolded && m.version > m.ticket.After:
		return res, false
	case len(m.attempts) > 0:
		return record.Result{Status: record.Unknown, Detail: whyLineage}, true
	}
	m.unclear = true
	return record.Result{Detail: whyLineage}, true
}

// lookup tells whether one of m's proposals is part of the state, and which.
func (m *mutation) lookup(s *record.Record) (attempt, record.Folded) {
	maybe := record.NotFolded
	for _, a := range m.attempts {
		switch s.Lineage(a.id) {
		case record.IsFolded:
			return a, record.IsFolded
		case record.MaybeFolded:
			maybe = record.MaybeFolded
		}
	}
	return attempt{}, maybe
}

// answer decides the whole batch. A decided mutation belongs to who waited for it, who may use it
// anew at once, and what it brought: the batch lets go of it first, and values that another one's result shares with it are copied before.
func (f *fold) answer(batch []*mutation) {
	for i, m := range batch {
		m.value = append(m.value[:0], f.res[i].Value...)
		f.res[i].Value = m.value
	}
	for i, m := range batch {
		batch[i] = nil
		m.decide(f.res[i])
	}
}

// propose asks the group to accept l.next at b, with a promise of the next ballot.
func (c *Coordinator) propose(l *lane, g *Group, batch []*mutation, f fold, b record.Ballot, id record.Version) tried {
	stamp, err := c.opts.Stamps.Next(l.p, c.ownSlot())
	if err != nil {
		return tried{why: failedStamp}
	}
	next := record.Ballot{Epoch: g.conf.Epoch, Stamp: stamp}
	if invariant.Enabled {
		l.checkProposal(g, batch, f, b, id)
	}
	l.encode(b)
	req := message.Request{Kind: message.Accept, Era: l.era, Hash: l.hash, Key: l.key, Record: l.enc}
	field.SetNextPromise(&req, next)
	req.Arrival = l.nextReplaced
	req.Items = c.writeNote(l, g, batch, f, id)
	req.Origins = c.askForVotes(l, batch, f, req.Items)
	if !l.prepared {
		c.describeBefore(l, g, &req)
	}
	c.markTouch(l, &req)
	c.markUnconditional(l, batch, &req)
	r := c.newRound(l.p, g, &req, writeQuorum, c.roundTimeout(g, batch), traceOf(batch))
	defer r.release()
	r.value = c.findValueAtOrigin(l, g, batch)
	r.run(&req)
	r.close()
	l.noteOutcome(r, b)
	for _, m := range batch {
		m.traceRound(r)
	}
	if r.won() {
		c.sticky.put(l.hash, b, next)
		f.answer(batch)
		return tried{chosen: true}
	}
	c.refusedWide(l.p, g, b)
	r.noteExposure(l, batch)
	var why failure
	switch {
	case !g.writes(g.all() &^ r.full):
		why = failedFull
	case r.clockRejected != 0 && r.harmless():
		why = failedClock
	}
	// The note of a prepared proposal lets other coordinators report it as applied, even if a flush has removed it.
	if r.harmless() || !l.prepared && r.void(l.key, b, id) {
		return tried{why: why}
	}
	f.remember(batch, id, r.attemptEra(l))
	return tried{why: why, replacedCopy: r.replacedCopy()}
}

// remember adds a proposal that may have been accepted to the attempts of the mutations in it. A sequenced
// mutation is in it even if it changed nothing: if it ran again, it would run after the later ones of its client.
func (f *fold) remember(batch []*mutation, id record.Version, era uint32) {
	for i, m := range batch {
		if f.did[i] || m.sequenced && f.wrote {
			res := f.res[i]
			res.Value = slices.Clone(res.Value)
			m.attempts = append(m.attempts, attempt{id, era, res})
		}
	}
}
