package replica

import (
	"sync/atomic"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/base/invariant"
	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// commit is one staged write on its way to the disk.
type commit struct {
	r     *Replica
	done  message.Completion
	index int
	p     ring.Partition
	hash  uint64
	// key and ballot are those of the write.
	key    []byte
	ballot record.Ballot
	// change is what the write does to its leaf's sum; lost: nobody knows.
	change uint64
	lost   bool
	term   uint64 // the key's part of that sum before the write
	// replaced is the ballot of the key before the write. It is that of a record in the store if replacesLocal is set.
	replaced      record.Ballot
	replacesLocal bool
	// undone: the store did not take the write, and none was staged on top of it.
	undone bool
	// held says that the write ends a hold.
	held bool
	// before and after are what the key held, and holds.
	before, after uint32
	start         time.Duration
	inPut         atomic.Bool // neither Put has returned nor the store answered
	err           error
}

// Committed implements the store's callback.
func (c *commit) Committed(err error) {
	c.err = err
	if c.inPut.CompareAndSwap(true, false) {
		return // stage still holds the stripe; it sees the flag down, and its caller finishes
	}
	c.finish()
}

// finish answers the write and whoever waited for it.
func (c *commit) finish() {
	r, err := c.r, c.err
	if err == nil && !c.ballot.IsZero() {
		r.opts.Stored(c.p, c.key, c.ballot)
	}
	if err != nil { // the other replicas may have stored the write
		r.opts.Confirmed.Drop(c.p)
	}
	now := clock.Now()
	if now-c.start >= slowCommit && err == nil && !c.ballot.IsZero() {
		r.noteSlowCommit(c.p, c.ballot)
	}
	call := r.answers.Get().(*message.Call)
	call.Completion, call.Index, call.Partition = c.done, c.index, c.p
	call.Reply = message.Reply{Status: message.OK, Timing: message.Timing{Store: micros(now - c.start)}, Came: now}
	st := r.stripe(c.hash)
	st.mu.Lock()
	if invariant.Enabled && err == nil {
		r.checkAcknowledged(c)
	}
	l := &r.leaves(c.p)[message.Leaf(c.hash)]
	if c.undone {
		l.ended(0, false)
	} else {
		l.ended(c.change, c.lost || err != nil)
	}
	switch {
	case err != nil:
	case l.counted:
		r.held.parts[c.p].replace(c.before, c.after)
	case l.viewed:
		r.held.since[message.Leaf(c.hash)].replace(c.before, c.after)
	}
	if err == nil && !c.lost {
		r.history.add(c, now)
		r.logChange(c)
	}
	waiting := st.ended(c.hash)
	st.mu.Unlock()
	if c.held {
		r.endHold(c.hash, c.ballot, writing)
		call.Held = err == nil
	}
	c.done, c.err = nil, nil
	r.commits.Put(c)
	if err != nil {
		r.refuse(call, err)
	}
	call.Completion.Done(call)
	call.Completion = nil
	r.answers.Put(call)
	for _, w := range waiting {
		r.Send(w)
	}
}
