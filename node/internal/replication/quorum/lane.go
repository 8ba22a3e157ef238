package quorum

import (
	"bytes"
	"sync"
	"time"

	"kai/node/internal/base/invariant"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/receipt"
	"kai/node/internal/wire/arrival"
	"kai/node/record"
)

// mutation is one operation on its way through this coordinator.
type mutation struct {
	op       record.Op
	hash     uint64
	deadline time.Time
	cutoff   time.Time // the latest that deadline may become; zero if it gets no overtime
	// attempts are the proposals that may have been accepted somewhere, with what they answer if
	// they turn out to be part of the state.
	attempts []attempt
	res      record.Result
	value    []byte // backs res.Value
	done     recipient
	decided  bool
	rewrite  bool // the state is written even if nothing changes
	// exposed says that a nearest read may have returned its value, so it cannot be reported as not applied.
	exposed bool
	// witness, unless empty, is a replica without whose promise the round does not proceed.
	witness ring.NodeID
	// limit is the most that the key may hold, in bytes; 0 for no limit.
	limit uint32
	// sequenced says that it shares every round with the mutations that its client sent before and after it.
	sequenced bool
	arrival   arrival.Mark
	yielded   bool // in the current round; see applyOne
	// Of a mutation that other coordinators may have too:
	ticket  receipt.Ticket
	origins receipt.Origins // who counts the votes for it
	// valueAtOrigin says that the next proposal may leave its value to the origin.
	valueAtOrigin bool
	traced        *traced        // of the current round's state; nil if its lineage suffices
	recorded      bool           // the result has a receipt in the chosen history
	unclear       bool           // it was refused because of its ticket
	version       record.Version // of the last round that considered it

	began time.Duration
	heard time.Duration // when the reply came that decided it; 0: it was decided otherwise
	trace mutationTrace
}

type attempt struct {
	id  record.Version
	era uint32 // or anyEra
	res record.Result
}

// recipient hears, once, that a mutation is decided. It must not block.
type recipient interface{ mutated(*mutation) }

// lane is the mutations of one key at this coordinator: one round at a time, and those who wait
// share the next one. Concurrent rounds of one coordinator would only outbid each other.
type lane struct {
	hash     uint64
	p        ring.Partition
	waiting  []*mutation
	seed     uint64
	era      uint32 // of the current round
	outbid   bool   // by the last round: a replica had promised more to somebody else
	refusing mask   // of the last round; see round.refusing
	rival    rivalry
	prepared bool   // the current round began with a prepare
	wide     bool   // it uses a promise of the whole partition
	limit    uint32 // of the current round; see limitTo
	oversize uint64 // what the key holds, if a replica has refused the round for its limit
	// headOnly says that the round may go without the stored value. sendsValue says that an earlier one has missed it.
	headOnly, sendsValue bool
	// unanimous says that all replies to the prepare, and a write quorum of them, had the same state.
	unanimous bool
	state     record.Record
	next      record.Record
	was       []byte          // backs state after a Prepare
	recent    record.Versions // backs next.Recent
	enc       []byte          // next, encoded
	note      []byte          // see writeNote
	origins   receipt.Origins // see askForVotes
	key       []byte
	// replaced and nextReplaced mark the last write that has replaced or deleted the value, as of state and of next.
	replaced, nextReplaced arrival.Mark
	// What follows only saves allocations.
	local localRead
	batch []*mutation
	res   []record.Result
	did   []bool
}

const (
	laneShards = 64
	// maxLane bounds the mutations waiting on one key; beyond it they are refused.
	maxLane = 4096
	// maxFold bounds the mutations that share a round.
	maxFold = 256
)

type lanes struct {
	shards [laneShards]laneShard // first, for its cache lines
	free   sync.Pool
	idle   chan *lane // unbuffered: taken by workers without one
}

// laneShard is a cache line, with room for the few lanes that it has at a time, by hash; the others are in a map, by key.
type laneShard struct {
	mu     sync.Mutex
	more   map[string]*lane
	hashes [3]uint64
	lanes  [3]*lane
}

func (s *laneShard) find(hash uint64, key []byte) *lane {
	for i, h := range s.hashes {
		if l := s.lanes[i]; h == hash && l != nil && bytes.Equal(l.key, key) {
			return l
		}
	}
	if len(s.more) == 0 {
		return nil
	}
	return s.more[string(key)]
}

func (s *laneShard) open(l *lane) {
	for i := range s.lanes {
		if s.lanes[i] == nil {
			s.hashes[i], s.lanes[i] = l.hash, l
			return
		}
	}
	if s.more == nil {
		s.more = map[string]*lane{}
	}
	s.more[string(l.key)] = l
}

func (s *laneShard) close(l *lane) {
	for i := range s.lanes {
		if s.lanes[i] == l {
			s.lanes[i] = nil
			return
		}
	}
	delete(s.more, string(l.key))
}

// shard is where the lanes of hash are.
func (l *lanes) shard(hash uint64) *laneShard { return &l.shards[hash%laneShards] }

func (l *lanes) init() {
	l.free.New = func() any { return new(lane) }
	l.idle = make(chan *lane)
}

// submit hands m to the lane of its key; m.done hears of it. With inline, a lane that has to be
// opened runs on this goroutine until m is decided. from, if any, flushes the links afterwards. The first mutation of a lane has its key.
func (c *Coordinator) submit(p ring.Partition, m *mutation, inline bool, from *Session) {
	if c.roster.anyDown.Load() && len(m.attempts) == 0 && !m.rewrite {
		if _, g := c.group(m.hash); c.quorumDown(g, &m.op) {
			m.decide(record.Result{Detail: failedDown.String()})
			return
		}
	}
	if m.ticket.ID != 0 {
		c.opts.Stamps.Observe(p, m.ticket.After) // if that fails, apply refuses m
	}
	s := c.lanes.shard(m.hash)
	s.mu.Lock()
	if l := s.find(m.hash, m.op.Key); l != nil {
		if len(l.waiting) < maxLane {
			l.waiting = append(l.waiting, m)
			s.mu.Unlock()
			return
		}
		s.mu.Unlock()
		m.decide(record.Result{Status: record.Unavailable, Detail: "too many writes are queued for this key"})
		return
	}
	l := c.lanes.free.Get().(*lane)
	l.key, l.hash, l.p = append(l.key[:0], m.op.Key...), m.hash, p
	l.seed = c.opts.Seed ^ m.hash
	l.waiting, l.rival = l.waiting[:0], rivalry{}
	s.open(l)
	s.mu.Unlock()
	if c.tryExpress(l, m, from) {
		return
	}
	c.requeue(l, m)
	if inline {
		c.runLane(l, m)
	} else {
		c.work(l)
	}
}

// idleWorker is how long a worker waits for another lane. Workers keep their stacks, which a fresh
// goroutine has to grow for every mutation; and none is left a while after the last mutation.
const idleWorker = time.Second

// work hands l to an idle worker, or to a new one.
func (c *Coordinator) work(l *lane) {
	select {
	case c.lanes.idle <- l:
	default:
		go c.worker(l)
	}
}

func (c *Coordinator) worker(l *lane) {
	timer := time.NewTimer(idleWorker)
	defer timer.Stop()
	for {
		c.runLane(l, nil)
		timer.Reset(idleWorker)
		select {
		case l = <-c.lanes.idle:
		case <-timer.C:
			return
		}
	}
}

// runLane decides what waits in the lane until nothing does. When own is decided and others wait,
// another goroutine goes on.
func (c *Coordinator) runLane(l *lane, own *mutation) {
	s := c.lanes.shard(l.hash)
	for {
		s.mu.Lock()
		if len(l.waiting) == 0 {
			s.close(l)
			s.mu.Unlock()
			l.recycle()
			c.lanes.free.Put(l)
			return
		}
		if own != nil && own.decided {
			s.mu.Unlock()
			c.work(l)
			return
		}
		n := foldable(l.waiting)
		l.batch = append(l.batch[:0], l.waiting[:n]...)
		rest := copy(l.waiting, l.waiting[n:])
		clear(l.waiting[rest:])
		l.waiting = l.waiting[:rest]
		s.mu.Unlock()
		if n > 1 {
			c.counters.Folded.Add(uint64(n))
		}
		c.decide(l, l.batch)
	}
}

// foldable is how many of waiting may share a round, and with it a version. An answer that shows the
// version, which is the cas token, must tell the value that the round leaves behind: else a later
// cas by that token would overwrite a value its client never saw.
func foldable(waiting []*mutation) int {
	n := min(len(waiting), maxFold)
	wrote, shown, brought := false, false, 0
	for i, m := range waiting[:n] {
		if m.op.ChoosesToken() { // later operations of a round recognize its writes by their token
			return max(i, 1)
		}
		switch m.op.Kind {
		case record.Get, record.GetAndTouch:
			if uint64(brought) > uint64(m.bound()) { // it would return a value beyond its limit
				return i
			}
			shown = shown || wrote
		case record.Touch:
		default:
			if shown {
				return i
			}
			wrote, brought = true, brought+len(m.op.Value)
		}
	}
	return n
}

// readState takes the newest state that a round of prepares has found.
func (l *lane) readState(r *round) error {
	l.replaced = r.replaced
	l.unanimous = r.atMax == r.ok && r.g.writes(r.atMax)
	if r.recalls(l) {
		l.takeLocal()
		return nil
	}
	if len(r.state) == 0 && !r.max.IsZero() {
		return record.ErrCorrupt
	}
	if l.state = (record.Record{}); len(r.state) == 0 {
		return nil
	}
	l.was = append(l.was[:0], r.state...)
	return record.Decode(l.key, l.was, &l.state)
}

func (l *lane) recycle() {
	if cap(l.enc) > keepBuffer {
		l.enc = nil
	}
	if cap(l.was) > keepBuffer {
		l.was = nil
	}
	if cap(l.waiting) > 64 {
		l.waiting = nil
	}
	if cap(l.local.room) > keepBuffer {
		l.local.room = nil
	}
	clear(l.res)
	l.state, l.next, l.local.record = record.Record{}, record.Record{}, nil
}

// decide answers m. It is called once; m is not the caller's any more afterwards.
func (m *mutation) decide(res record.Result) {
	if m.exposed && notApplied(res.Status) {
		res = record.Result{Status: record.Unknown, Detail: whyFlushed}
	}
	if invariant.Enabled {
		m.checkResult(res)
	}
	m.keep(res)
	m.decided = true
	m.done.mutated(m)
}

// notApplied reports whether a status says that a mutation was not tried, or was handed back.
func notApplied(s record.Status) bool {
	return s == record.NoStatus || s == record.Unavailable || s == record.Corrupt
}

// keep copies a result into m.
func (m *mutation) keep(res record.Result) {
	m.value = append(m.value[:0], res.Value...)
	m.res = res
	m.res.Value = m.value
}

// give gives up on m. Its outcome is unknown if a replica may have accepted one of its proposals.
func (c *Coordinator) give(m *mutation, why failure) {
	if len(m.attempts) > 0 {
		m.decide(record.Result{Status: record.Unknown, Detail: why.String()})
		return
	}
	m.decide(record.Result{Status: record.Unavailable, Detail: why.String()})
}
