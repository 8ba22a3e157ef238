package quorum

import (
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

const (
	minBackoff = time.Millisecond
	maxBackoff = 32 * time.Millisecond
	// rivalRounds is for how many rounds the owner of a ballot is assumed to be at work with it.
	rivalRounds = 4
	// rivalPoll is the interval at which a coordinator that pauses looks for its rival's proposal.
	rivalPoll = 4 * time.Millisecond
)

// rivalry is what a lane knows about another coordinator that has outbid it.
type rivalry struct {
	// lost is the lane's ballot, or zero if it has no rival. slot is the rival's.
	lost record.Ballot
	slot uint16
	// roundTrip is the longest time that the last try has waited for a reply.
	roundTrip time.Duration
}

func (l *lane) contested() bool { return !l.rival.lost.IsZero() }

// noteOutcome records whether a replica has refused the lane's round at ballot b for a higher one, and whether a rival
// is probably using that. An old ballot only shows that a cached promise has ended.
func (l *lane) noteOutcome(r *round, b record.Ballot) {
	roundTrip, theirs := r.heard-r.began, r.outbidBy.Stamp
	if r.kind == message.Accept && l.prepared {
		roundTrip = max(roundTrip, l.rival.roundTrip)
	}
	l.outbid, l.rival = r.nacked != 0, rivalry{roundTrip: roundTrip}
	l.refusing = r.refusing()
	if r.won() || !b.Less(r.outbidBy) || theirs.Slot() == r.c.ownSlot() {
		return
	}
	if r.c.opts.Wall().Sub(theirs.Time()) < rivalRounds*roundTrip {
		l.rival.lost, l.rival.slot = b, theirs.Slot()
	}
}

// backoff pauses for a random time before another try.
//
// A rival that has outbid this coordinator needs up to two more rounds, and the next prepare from here would spoil
// them. That pause is therefore counted in rounds. It ends once the rival's proposal has arrived here, because a stall
// of this node makes a round look long. It also leaves time for another try.
func (c *Coordinator) backoff(l *lane, batch []*mutation, try int) {
	began := time.Now()
	time.Sleep(minBackoff/2 + l.random(min(minBackoff<<min(try, 5), maxBackoff)))
	if !l.contested() {
		return
	}
	pause := min(2*l.rival.roundTrip+l.random(2*l.rival.roundTrip), c.opts.Timeout/4)
	for _, m := range batch {
		pause = min(pause, m.deadline.Sub(began)/2)
	}
	for time.Since(began) < pause && !c.rivalHasProposed(l) {
		time.Sleep(min(pause-time.Since(began), rivalPoll))
	}
	l.rival = rivalry{}
}

// rivalHasProposed reports whether the local replica has accepted a proposal of the lane's rival.
func (c *Coordinator) rivalHasProposed(l *lane) bool {
	_, g := c.group(l.hash)
	if g.self < 0 {
		return false
	}
	call := c.call()
	defer c.recycle(call)
	call.Request = message.Request{
		Kind: message.Read, Partition: l.p, Epoch: g.conf.Epoch, Hash: l.hash, Key: l.key, InMemory: true,
	}
	field.BallotOnly.Set(&call.Request, true)
	call.Completion, l.local.ballot = &l.local, record.Ballot{}
	g.members[g.self].replica.Send(call)
	return l.rival.lost.Less(l.local.ballot) && l.local.ballot.Stamp.Slot() == l.rival.slot
}

// random returns a time below limit, or 0.
func (l *lane) random(limit time.Duration) time.Duration {
	l.seed = l.seed*6364136223846793005 + 1442695040888963407
	return time.Duration((l.seed >> 33) % uint64(max(limit, 1)))
}

// maxLeap bounds how far a leap puts the hybrid time ahead of the wall clock. It is as far as the fence is reserved
// ahead, and far less than the skew at which replicas reject a ballot.
const maxLeap = 2 * time.Second

// leap advances the hybrid time by up to maxBackoff, after the previous try was outbid.
//
// It prevents starvation. A rival that writes the key continuously has its next ballot promised with each write, and
// takes that ballot from its own clock. If this node's clock is even a millisecond behind, each of its ballots would
// be too low by the time it arrives, for as long as the rival keeps writing.
//
// It is safe because consensus needs ballots to be unique and increasing, not to match a clock: a leap has the same
// effect as observing a peer's ballot. maxLeap keeps repeated leaps from adding up to a skew that replicas reject.
func (c *Coordinator) leap(p ring.Partition, try int) {
	stamp, ok := c.opts.Stamps.TryNext(p, c.ownSlot())
	if !ok {
		return
	}
	// Leap up to the limit rather than not at all. While the hybrid time is ahead of the clock, only writes advance it,
	// so the coordinator that writes most would win every ballot.
	to := min(record.Ticks(stamp.Time().Add(minBackoff<<min(try, 5))), record.Ticks(c.opts.Wall().Add(maxLeap)))
	c.opts.Stamps.Observe(p, record.NewStamp(to, 0))
}
