package quorum

import (
	"sync"
	"time"

	"kai/node/internal/replication/receipt"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// voteCount is the votes for a forwarded mutation. Its forward's mutex guards it.
type voteCount struct {
	ticket uint64 // the ID for which votes count; 0 if none do
	leg    *leg   // the one that has asked for them
	ballot record.Ballot
	votes  mask // the members that have accepted the proposal at that ballot
}

// voteCounts finds the forwards that count votes, by ticket ID.
type voteCounts [16]struct {
	mu       sync.Mutex
	forwards map[uint64]*forward
	_        [48]byte // completes a cache line
}

// set registers the forward of a ticket, or with nil removes it.
func (t *voteCounts) set(ticket uint64, f *forward) {
	s := &t[ticket>>60]
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case f == nil:
		delete(s.forwards, ticket)
	case s.forwards == nil:
		s.forwards = map[uint64]*forward{ticket: f}
	default:
		s.forwards[ticket] = f
	}
}

func (t *voteCounts) find(ticket uint64) *forward {
	s := &t[ticket>>60]
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.forwards[ticket]
}

// voters returns the members whose votes would reach an origin in the given zone before the coordinator's reply does.
// It returns none if the reply crosses zones only twice, as a vote must: because the coordinator is in the origin's
// zone, or has a write quorum in its own.
func (g *Group) voters(origin uint64, coordinator int, now time.Duration) mask {
	zone := g.members[coordinator].pace.Zone.Load()
	if origin == 0 || zone == 0 || zone == origin {
		return 0
	}
	var well, beside, near mask
	for i := range g.members {
		m := &g.members[i]
		if !m.replica.Healthy() || m.pace.Overdue(now) {
			continue
		}
		well |= 1 << i
		switch m.pace.Zone.Load() {
		case zone:
			beside |= 1 << i
		case origin:
			near |= 1 << i
		}
	}
	switch {
	case g.writes(beside):
		return 0
	case g.writes(beside | near):
		return beside | near
	}
	return well // a vote from a third zone crosses three times, and the reply four times
}

// beginVoteCount asks for votes if they save time, and drops those for an earlier ticket. Member i is about to get the
// mutation on l, and nobody else has it. f.mu is held.
func (f *forward) beginVoteCount(l *leg, i int, now time.Duration) {
	f.endVoteCount()
	c := f.s.c
	if f.ticket.ID == 0 {
		return
	}
	if voters := f.g.voters(c.self.Load().Zone.Load(), i, now); voters != 0 {
		f.origins = f.origins.Add([]byte(c.routes.Load().self), uint32(voters))
		f.voteCount = voteCount{ticket: f.ticket.ID, leg: l}
		c.voteCounts.set(f.ticket.ID, f)
	}
}

// endVoteCount makes later votes count for nothing. f.mu is held.
func (f *forward) endVoteCount() {
	if f.voteCount.ticket != 0 {
		f.s.c.voteCounts.set(f.voteCount.ticket, nil)
		f.voteCount, f.origins = voteCount{}, f.origins[:0]
	}
}

// Count answers a Vote. It keeps nothing of call.
func (c *Coordinator) Count(call *message.Call) {
	for outcome := range receipt.Outcomes(call.Request.Items).All {
		if f := c.voteCounts.find(outcome.Ticket); f != nil {
			f.count(call, &outcome)
		}
	}
	call.Reply = message.Reply{Status: message.OK}
	call.Completion.Done(call)
}

// count adds a vote, and finishes the mutation once a write quorum has accepted one proposal of it. That proposal is
// chosen, so its coordinator cannot arrive at another result.
func (f *forward) count(vote *message.Call, outcome *receipt.Outcome) {
	f.mu.Lock()
	t, b := &f.voteCount, vote.Request.Ballot
	// The forward may belong to another mutation by now. The quorums of another epoch are not known here, and a
	// mutation in the local lane cannot be given back.
	if t.ticket != outcome.Ticket || b.Epoch != f.g.conf.Epoch || b.Less(t.ballot) || f.local {
		f.mu.Unlock()
		return
	}
	if b != t.ballot {
		t.ballot, t.votes = b, 0
	}
	t.votes |= f.g.named(field.Sender(&vote.Request))
	c, now := f.s.c, came(vote.Request.Came)
	// Votes must be as fresh as the replies to a round: see roundTime.
	if !f.g.writes(t.votes) || now-t.leg.sent > c.opts.Timeout {
		f.mu.Unlock()
		return
	}
	c.counters.DecidedByVotes.Add(1)
	c.hear(outcome.Version)
	f.version = outcome.Version
	t.leg.to.pace.Decide(now)
	t.leg.traceAnswer(now, message.OK, message.Timing{})
	f.finish(outcome.Result)
}
