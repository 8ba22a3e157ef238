package quorum

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/session"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// This file adapts a session's batches to the rivals that they meet at the replicas. It decides only when and how much
// is tried, so no guarantee depends on it. See "Contended batches" in DESIGN.md.

const (
	// maxSingles bounds the mutations that run one at a time after batches have failed repeatedly.
	maxSingles = 32
	// maxRetries is how often batches are tried again at full length after they have met a rival.
	maxRetries = 3
	// waryBatches is how many batches take a gate after the last sign of a rival.
	waryBatches = 8
	// gateShare is the part of the request timeout that is a gate's life, and bounds the wait for an answer about it.
	gateShare = 32
)

// ordering is what a session has learned from its batches. Contended keys make them shorter and rarer, so that
// failed attempts cost a bounded share of the work.
type ordering struct {
	halvings uint8         // of maxOrdered
	singles  uint8         // mutations to run alone before the next batch
	backoff  uint8         // what singles was set to last
	wary     uint8         // batches that are still to take a gate
	retries  uint8         // since the last complete batch
	largest  uint32        // the most bytes that a key of the last batch held
	took     time.Duration // by the last turn
	// tooSlow says that the last batch did not get its holds in time. slowRound is how long a round takes, or 0 while
	// that is not known to matter.
	tooSlow   bool
	slowRound time.Duration
}

// timeHolds follows a round of holds that had the given life.
func (o *ordering) timeHolds(took, life time.Duration) {
	if o.tooSlow = took >= life/2; !o.tooSlow && o.slowRound != 0 {
		o.slowRound = took
	}
}

// timeSingle follows a mutation that ran alone. If it succeeds where a batch was too slow, the links or disks are slow
// but well, and the next holds must live longer. Otherwise every write would wait for the one before it.
func (o *ordering) timeSingle(took time.Duration, res record.Result) {
	if o.tooSlow && !undecided(res) {
		o.slowRound = took
	}
}

// holdLimit returns how many bytes each key of the next batch may hold. The more that is, the fewer keys it has.
func (o *ordering) holdLimit() int {
	return min(max(int(o.largest)*5/4, BulkBytes), maxHeldBytes)
}

// learn follows a batch that has decided done of the mutations that it tried, and was refused some of its keys.
func (o *ordering) learn(tried, done, keys, refused int) {
	if done == tried {
		o.halvings, o.backoff, o.wary, o.retries = max(o.halvings, 1)-1, 0, max(o.wary, 1)-1, 0
		return
	}
	if keys >= minTurn && refused >= keys/2 && o.retries < maxRetries { // single writes would only disturb the rival
		o.wary, o.retries = waryBatches, o.retries+1
		return
	}
	if refused > 0 && o.wary > 0 && o.retries == 0 { // a slower replica may still be writing the rival's last keys
		o.retries++
		return
	}
	if maxOrdered>>o.halvings > session.MinOrdered {
		o.halvings++
	}
	if done >= session.MinOrdered {
		o.singles, o.backoff = 1, 0 // the next mutation is the one that could not be held
		return
	}
	o.backoff = min(2*o.backoff+1, maxSingles)
	o.singles = o.backoff
}

// runAgainstRivals is runBatch, repeated behind a gate if it meets a rival.
func (s *Session) runAgainstRivals(ops []record.Op, results []record.Result, t *turn) int {
	for o := &s.ordering; ; {
		retries := o.retries
		n := s.runBatch(ops, results)
		if n > 0 || o.retries <= retries {
			return n
		}
		time.Sleep(minBackoff << retries)
		if s.enterGate(t); !s.c.mayHold() {
			return 0
		}
	}
}

// enterGate takes a gate for t if the session has met rivals. A turn waits for a gate only once.
func (s *Session) enterGate(t *turn) {
	waits := len(t.hashes) > 0 && !t.wary && s.ordering.wary > 0
	if waits {
		t.wary, t.gate = true, s.takeGate(t.hashes)
	}
	if s.ended = clock.Now(); waits {
		t.began = s.ended
	}
}

// gate is a hold, at one replica, on a key that stands for the keys of a group and is never written. Batches of
// different nodes that ask for the same keys at once would each get some, and all fail. Only one gets the gate.
type gate struct {
	key    []byte
	p      ring.Partition
	g      *Group
	keeper int // in g.members
	ballot record.Ballot
	answer chan message.Reply
}

// Done implements message.Completion.
func (g *gate) Done(call *message.Call) {
	select {
	case g.answer <- message.Reply{Status: call.Reply.Status, Ballot: call.Reply.Ballot}:
	default:
	}
}

// takeGate waits for the gate of the keys with the given hashes. It returns nil if that fails or takes too long.
func (s *Session) takeGate(hashes []uint64) *gate {
	c, o := s.c, &s.ordering
	key := fmt.Appendf(nil, "gate %x", slices.Min(hashes)) // similar sets of keys probably have the same
	life, began := c.opts.Timeout/gateShare, clock.Now()
	random := rand.New(rand.NewPCG(c.opts.Seed, uint64(began)))
	time.Sleep(min(o.took/2, life)) // or a series of batches from this node would keep the gate
	for clock.Now()-began < c.opts.Timeout/turnShare {
		g, status := c.askForGate(key, life)
		switch status {
		case message.OK:
			return g
		case message.Busy, message.Nack:
			o.wary = waryBatches
			time.Sleep(minBackoff/2 + time.Duration(random.Int64N(int64(minBackoff))))
		default:
			c.releaseGate(g)
			return nil
		}
	}
	o.wary, o.retries = 0, maxRetries
	return nil
}

// askForGate asks once, at the first member that is well. The gate is nil if nobody was asked.
func (c *Coordinator) askForGate(key []byte, life time.Duration) (*gate, message.Status) {
	hash := ring.Hash(key)
	p, group := c.group(hash)
	if group == nil {
		return nil, message.TimedOut
	}
	keeper, prompt := 0, group.prompt(clock.Now(), life)
	for keeper < len(group.members) && !prompt.has(keeper) {
		keeper++
	}
	stamp, err := c.opts.Stamps.Next(p, c.ownSlot())
	if err != nil || prompt == 0 {
		return nil, message.TimedOut
	}
	g := &gate{
		key: key, p: p, g: group, keeper: keeper, ballot: record.Ballot{Epoch: group.conf.Epoch, Stamp: stamp},
		answer: make(chan message.Reply, 1),
	}
	call := c.call()
	call.Completion = g
	call.Request = message.Request{
		Kind: message.Prepare, Hold: true, Partition: p, Epoch: g.ballot.Epoch, Era: c.Era(), Hash: hash, Key: key,
		Ballot: g.ballot, Timeout: life,
	}
	group.members[keeper].replica.Send(call)
	group.members[keeper].replica.Flush()
	c.recycle(call)
	select {
	case reply := <-g.answer:
		if reply.Status == message.Nack && !c.opts.Stamps.Observe(p, reply.Ballot.Stamp) {
			return g, message.ClockReject
		}
		return g, reply.Status
	case <-time.After(life):
		return g, message.TimedOut
	}
}

// releaseGate ends g, which may be nil.
func (c *Coordinator) releaseGate(g *gate) {
	if g != nil {
		c.release(g.p, g.g, 1<<g.keeper, g.key, g.ballot, nil)
	}
}
