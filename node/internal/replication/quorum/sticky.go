package quorum

import (
	"hash/maphash"
	"slices"
	"sync"
	"time"

	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// sticky remembers the keys this coordinator wrote last: the ballot of the chosen state, and the
// next ballot, which a write quorum promised along with it. With both, the next mutation needs no
// Prepare. It is a fixed-size table; a key that finds its bucket full takes the place of the one that
// was written least recently, which only loses the shortcut. Two keys with equal hashes cannot be
// taken for each other, because the ballot must match the accepted one, or else the fingerprint.
type sticky struct {
	locks   [stickyLocks]sync.Mutex
	buckets []stickyBucket
}

// stickyBucket is two cache lines.
type stickyBucket [4]stickyEntry

// stickyEntry is a key's ballots, both of one epoch; free if next is 0.
type stickyEntry struct {
	hash      uint64
	acc, next record.Stamp
	epoch     uint32
	// absent, unless 0, is the fingerprint of a key that a prepare has not found. acc is then the floor of its lineage.
	absent uint32
}

const (
	stickyLocks = 64
	// defaultSticky is the number of keys remembered: 8 MiB.
	defaultSticky = 1 << 18
)

func (s *sticky) init(size int) {
	if size == 0 {
		size = defaultSticky
	}
	s.buckets = make([]stickyBucket, (size+3)/4)
}

func (s *sticky) at(hash uint64) (*stickyBucket, *sync.Mutex) {
	i := (hash ^ hash>>32) % uint64(len(s.buckets))
	return &s.buckets[i], &s.locks[i%stickyLocks]
}

// take removes and returns the entry: a ballot is used once.
func (s *sticky) take(hash uint64) (e stickyEntry, ok bool) {
	b, mu := s.at(hash)
	mu.Lock()
	defer mu.Unlock()
	for i := range b {
		if b[i].hash == hash && b[i].next != 0 {
			e, b[i] = b[i], stickyEntry{}
			return e, true
		}
	}
	return e, false
}

// put remembers a key. Ballots of two epochs are not worth it: the shortcut ends with the epoch.
func (s *sticky) put(hash uint64, acc, next record.Ballot) {
	if acc.Epoch == next.Epoch {
		s.insert(stickyEntry{hash: hash, acc: acc.Stamp, next: next.Stamp, epoch: next.Epoch})
	}
}

func (s *sticky) insert(entry stickyEntry) {
	b, mu := s.at(entry.hash)
	mu.Lock()
	defer mu.Unlock()
	e := &b[0]
	for i := range b {
		if b[i].hash == entry.hash {
			e = &b[i]
			break
		}
		if b[i].next < e.next {
			e = &b[i]
		}
	}
	*e = entry
}

var fingerprintSeed = maphash.MakeSeed()

// fingerprint distinguishes keys with equal hashes, and is never 0. Its seed is random, so no client can choose keys
// that share both.
func fingerprint(key []byte) uint32 { return uint32(maphash.Bytes(fingerprintSeed, key)) | 1 }

// keepPromise remembers the promise of b, which the lane's prepare has obtained and no proposal has used.
func (c *Coordinator) keepPromise(l *lane, b record.Ballot) {
	if !l.state.Ballot.IsZero() {
		c.sticky.put(l.hash, l.state.Ballot, b)
		return
	}
	c.sticky.insert(stickyEntry{
		hash: l.hash, acc: l.state.Floor, next: b.Stamp, epoch: b.Epoch, absent: fingerprint(l.key),
	})
}

// localRead is what this node's own replica has in memory, which it answers before Send returns.
type localRead struct {
	done   bool
	status message.Status
	ballot record.Ballot
	size   uint64 // of a value beyond the request's limit
	record []byte
	// omitted, unless 0, is the length of the value that record lacks.
	omitted int
	room    []byte // backs record
}

// Done implements message.Completion.
func (r *localRead) Done(call *message.Call) {
	r.done, r.status, r.ballot, r.record = true, call.Reply.Status, call.Reply.Ballot, call.Reply.Record
	r.size, r.omitted = field.Oversize(&call.Reply), int(call.Reply.Omitted)
}

// fromSticky reports whether the Prepare can be skipped. If so, it fills l.state and returns the ballot to propose
// with. That is the case if the local replica still holds, in memory, the state that this coordinator wrote last, if
// its last prepare found no state, or under the conditions of fromWide. It waits for the disk only if mayBlock is set.
func (c *Coordinator) fromSticky(l *lane, g *Group, mayBlock bool) (record.Ballot, bool) {
	e, ok := c.sticky.take(l.hash)
	if l.wide = false; g.self < 0 {
		return record.Ballot{}, false
	}
	w, next := c.wideOf(l.p, g), record.Ballot{Epoch: e.epoch, Stamp: e.next}
	outbid := g.fenced(next.Stamp) || w != nil && next.Less(w.ballot)
	if !ok || next.Epoch != g.conf.Epoch || outbid {
		return c.fromWide(l, g, w, mayBlock)
	}
	read := c.readLocal(l, g, false)
	switch {
	case l.oversize != 0: // the mutation comes again, and the ballot is still unused
		c.sticky.insert(e)
	case e.absent != 0:
		// The entry is all that the prepare found. The local replica can only show that the ballot is outbid.
		l.state = record.Record{Floor: e.acc}
		return next, e.absent == fingerprint(l.key) && (!read || l.local.ballot.IsZero())
	case read && l.local.ballot == record.Ballot{Epoch: e.epoch, Stamp: e.acc} && len(l.local.record) > 0:
		l.takeLocal()
		return next, true
	}
	return record.Ballot{}, false
}

// readLocal reads l's key from the local replica into l.local, which stays valid until the next read of l. It reports
// whether that succeeded. It reads from the disk only if mayBlock is set. A value beyond l.limit sets l.oversize.
func (c *Coordinator) readLocal(l *lane, g *Group, mayBlock bool) bool {
	r, call := &l.local, c.call()
	defer c.recycle(call)
	r.done = false
	call.Request = message.Request{Kind: message.Read, Partition: l.p, Epoch: g.conf.Epoch, Hash: l.hash, Key: l.key,
		InMemory: true, Unborn: true, HeadOnly: l.headOnly}
	field.SetSizeLimit(&call.Request, l.limit)
	call.Completion, call.Room = r, r.room
	local := g.members[g.self].replica
	local.Send(call)
	r.room, call.Room = call.Room, nil
	if !r.done {
		return false
	}
	if mayBlock && r.status == message.Busy && r.size == 0 {
		w := diskRead{make(chan localRead, 1)}
		call.Completion, call.InMemory = w, false
		local.Send(call)
		timer := time.NewTimer(c.opts.Timeout / 4) // as for a round
		defer timer.Stop()
		select {
		case read := <-w.done:
			r.status, r.ballot, r.size, r.record, r.omitted = read.status, read.ballot, read.size, read.record, read.omitted
		case <-timer.C:
			return false
		}
	}
	if r.size != 0 {
		l.oversize, r.room = r.size, nil
	}
	return r.status == message.OK
}

// diskRead waits for a read that may take the disk, and longer than anybody waits.
type diskRead struct{ done chan localRead }

// Done implements message.Completion.
func (w diskRead) Done(call *message.Call) {
	rep := &call.Reply
	w.done <- localRead{
		status: rep.Status, ballot: rep.Ballot, size: field.Oversize(rep), record: slices.Clone(rep.Record),
		omitted: int(rep.Omitted),
	}
}
