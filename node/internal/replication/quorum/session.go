package quorum

import (
	"bytes"
	"slices"
	"sync/atomic"
	"time"

	"kai/node/internal/base/caller"
	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/session"
	"kai/node/record"
)

// Session runs the operations of one client connection, one batch at a time. It belongs to one
// goroutine.
type Session struct {
	c             *Coordinator
	pending       atomic.Int32  // operations of the segment that are not decided
	wake          chan struct{} // capacity 1: pending reached 0, or a mutation was refused; perhaps long ago
	timer         *time.Timer
	reads         []*readOp  // values of the last Execute, alive until the next
	muts          []*forward // of the last Execute, like reads
	slots         []slot     // by operation of the segment
	touched       []Replica  // links to flush
	many          []*manyRead
	began         time.Duration // of the segment, by clock.Now, like the next two
	ended         time.Duration // of the segment before, when all of it was decided
	observed      time.Duration // when the gets began whose latency was observed last
	observedWrite time.Duration // the same for mutations
	era           uint32        // of the segment's gets
	now           uint32        // when the segment's gets were asked, for expiry
	meter         Meter         // may be nil
	inOrder       func() bool   // see session.Client; may be nil
	noreply       func() bool   // likewise
	late          lateness
	ordering      ordering
	apart         int  // appends to run one at a time, because together they were too large
	large         bool // the first of the last gets returned BulkBytes or more

	granted      func() int // see session.Client; may be nil
	grant, share int        // of the current group; see limitFor

	nearest   func() bool // see session.Client; may be nil
	own       *ownWrites  // nil until a session with nearest has written
	verifying bool        // the segment is that of retireWrites

	caller *caller.Caller // nil if the session does Kai's own work
	trace  sessionTrace
}

// slot says what decides an operation of the segment: a read or a mutation.
type slot struct {
	hash uint64
	read *readOp
	mut  *forward
	twin int // from 1: the get of the segment that this one, of the same key, goes along with; 0: none
}

// Session opens a session for Kai's own work.
func (c *Coordinator) Session() *Session {
	s := &Session{c: c, wake: make(chan struct{}, 1), timer: time.NewTimer(time.Hour)}
	s.timer.Stop()
	return s
}

// Open opens a session for a client.
func (c *Coordinator) Open(client session.Client) session.Session {
	s := c.Session()
	s.caller, s.meter, s.inOrder, s.noreply = client.Caller, client.Meter, client.InOrder, client.Noreply
	s.nearest, s.granted = client.Nearest, client.Granted
	s.late.arrival, s.late.closed = client.Arrival, client.Closed
	s.late.hidden = client.HiddenArrival
	return s
}

// Release frees the values of the last Execute, so that an idle session keeps nothing alive.
func (s *Session) Release() {
	s.recycle()
	clear(s.slots[:cap(s.slots)])
}

// Close ends the session. The values of the last Execute become invalid.
func (s *Session) Close() { s.recycle() }

func (s *Session) recycle() {
	if len(s.reads) > 0 { // they are decided, so their sizes no longer change
		s.large = s.reads[0].size >= BulkBytes
	}
	for i, o := range s.reads {
		o.drop()
		s.reads[i] = nil
	}
	s.reads = s.reads[:0]
	for i, f := range s.muts {
		s.muts[i] = nil
		f.recycle()
	}
	s.muts = s.muts[:0]
}

// Execute runs ops and fills results, of the same length. It blocks until all are decided, each for at most the request
// timeout and its overtime (see Options.Timeout). Operations on different keys may take effect in any order,
// those on one key take effect in the order of ops. Result.Value stays valid until the next Execute;
// the ops' slices must stay valid until Execute returns. It returns how long it took.
//
// Once the batch has spent half of the timeout and an operation has failed, the later segments are not tried, so that
// the whole batch roughly keeps to one timeout. An empty batch has the effect of Release.
func (s *Session) Execute(ops []record.Op, results []record.Result) time.Duration {
	if len(ops) == 0 {
		s.Release()
		return 0
	}
	s.recycle()
	began := clock.Now()
	if s.late.arrival != nil {
		s.late.begin(s.ended, began)
	}
	s.ended, s.apart = began, 0
	s.beginLimits(len(ops))
	if s.own != nil && s.own.recent.full() {
		s.retireWrites()
	}
	s.traceExecute()
	if s.inOrder != nil && s.inOrder() {
		s.executeInOrder(ops, results)
		s.noteWrites(s.muts)
		ops = nil
	}
	for len(ops) > 0 {
		noted := len(s.muts)
		n := s.runJoined(ops, results)
		if n == 0 {
			n = s.segment(ops)
			s.run(ops[:n], results[:n])
		}
		s.settleLate(ops[:n], results[:n])
		s.noteWrites(s.muts[noted:])
		// A refused operation is executed again, and later ones on its key must not overtake it.
		if n < len(ops) && s.granted != nil && lacksMemory(results[:n]) {
			session.Refuse(results[n:], record.Deferred)
			break
		}
		if s.ended-began > s.c.opts.Timeout/2 && s.failBehind(ops, results, n) {
			break
		}
		ops, results = ops[n:], results[n:]
	}
	for _, f := range s.muts { // neither an idle session nor the pool may keep the caller's memory alive
		f.m.op = record.Op{}
	}
	return s.ended - began
}

// failBehind refuses the operations from n on if one before them is undecided, and reports whether it did. It is not
// inlined, to keep the stack of every connection small.
//
//go:noinline
func (s *Session) failBehind(ops []record.Op, results []record.Result, n int) bool {
	if !slices.ContainsFunc(results[:n], session.Failed) {
		return false
	}
	for i := n; i < len(results); i++ {
		results[i] = record.Result{Status: record.Unavailable, Detail: whyBehind}
		s.traceUntried(&ops[i], &results[i])
	}
	return true
}

func undecided(r record.Result) bool {
	return r.Status == record.Unavailable || r.Status == record.Unknown
}

// segment is how many of ops can run side by side: up to the first that meets an earlier one on its
// key, where one of the two mutates. It fills the hashes of s.slots, and their twins: two reads of a key
// could be answered in the wrong order.
func (s *Session) segment(ops []record.Op) int {
	s.slots = s.slots[:0]
	var met [4]uint64 // one bit for some hashes: sees quickly that there is no meeting
	for i := range ops {
		h := ring.Hash(ops[i].Key)
		word, bit, twin := &met[h>>6&3], uint64(1)<<(h&63), 0
		if *word&bit != 0 {
			for j := range i {
				switch {
				case s.slots[j].hash != h:
				case ops[i].Mutates() || ops[j].Mutates():
					return i
				case ops[i].Mode&^ops[j].Mode&record.Describe != 0: // a twin may get a copy of the earlier result
					return i
				case twin == 0 && bytes.Equal(ops[i].Key, ops[j].Key):
					twin = j + 1
				}
			}
		}
		*word |= bit
		s.slots = append(s.slots, slot{hash: h, twin: twin})
	}
	return len(ops)
}

func (s *Session) touch(r Replica, self bool) {
	if self {
		return
	}
	for _, t := range s.touched {
		if t == r {
			return
		}
	}
	s.touched = append(s.touched, r)
}

func (s *Session) flush() {
	for i, t := range s.touched {
		t.Flush()
		s.touched[i] = nil
	}
	s.touched = s.touched[:0]
}

// run decides a segment.
func (s *Session) run(ops []record.Op, results []record.Result) {
	c := s.c
	s.began = s.ended
	deadline := clock.Time(s.began + c.opts.Timeout)
	// One more than there are, so that it cannot reach 0 before all are on their way. Whoever brings
	// it to 0 wakes this goroutine, once; if that is this goroutine itself, nobody does.
	s.pending.Store(int32(len(ops)) + 1)
	firstMut := len(s.muts)
	// Mutations first: reads go along with them.
	for i := range ops {
		op, sl := &ops[i], &s.slots[i]
		if !op.Mutates() {
			continue
		}
		switch p, g := c.group(sl.hash); {
		case g == nil:
			s.failUnsent(&results[i], whyNotBootstrapped)
		case c.pulse.stale(s.began) && !s.timesArrivals():
			s.failUnsent(&results[i], whyHung)
		default:
			sl.mut = s.newForward(p, op, sl.hash, deadline, s.traceBegin(op))
			sl.mut.m.cutoff = c.cutoff(op, deadline)
			sl.mut.m.limit = s.limitFor(op)
			sl.mut.start(g, 0, s.began, len(ops) == 1)
		}
	}
	firstRead, gets := len(s.reads), 0
	s.era = c.Era()
	nearest := s.nearest != nil && s.readsNearest(ops)
	for i := range ops {
		op, sl := &ops[i], &s.slots[i]
		if op.Mutates() {
			continue
		}
		p, g := c.group(sl.hash)
		if g == nil {
			s.failUnsent(&results[i], whyNotBootstrapped)
			continue
		}
		gets++
		if sl.twin > 0 && s.slots[sl.twin-1].read != nil {
			sl.read = s.slots[sl.twin-1].read
			s.pending.Add(-1)
			continue
		}
		sl.read = c.reads.Get().(*readOp)
		s.reads = append(s.reads, sl.read)
		sl.read.start(p, g, op, sl.hash, s, nearest)
	}
	if !s.verifying {
		c.counters.Gets.Add(uint64(gets))
	}
	if gets > 0 {
		// Not later: a get waits for all of its segment, and meanwhile what it has read may expire that somebody has touched since.
		s.now = c.now()
	}
	// The network first, so that the peers work while this node does.
	s.askAll()
	s.flush()
	asked := s.began
	// Starting mutations may have taken a while. A contact must have lasted until s.now was read, or a record that has
	// been touched elsewhere during a pause would count as expired.
	if gets < len(ops) || nearest {
		asked = clock.Now()
	}
	s.readHere(s.reads[firstRead:], asked)
	if s.pending.Add(-1) != 0 {
		s.wait(deadline, s.reads[firstRead:], s.muts[firstMut:])
	}
	s.ended = clock.Now()
	took := s.ended - s.began
	if nearest {
		s.endNearest()
	}
	switch {
	case s.verifying:
	case gets == len(ops) && s.began-s.observed >= observeEvery:
		s.observed = s.began
		c.observeLatency(took)
	case len(s.muts) > firstMut && s.began-s.observedWrite >= observeEvery:
		s.observedWrite = s.began
		c.opts.Pace.Writes.Observe(took)
	}
	closer := false
	for i := range ops {
		closer = !s.collect(&ops[i], &s.slots[i], &results[i], took) || closer
	}
	if closer {
		s.lookCloser(ops, results)
	}
}

// failUnsent fails an operation of the segment that is sent to no replica.
func (s *Session) failUnsent(res *record.Result, why string) {
	*res = record.Result{Status: record.Unavailable, Detail: why}
	s.pending.Add(-1)
}

// readHere asks this node's own replica for those of reads that want it, now.
func (s *Session) readHere(reads []*readOp, now time.Duration) {
	if len(reads) > 1 {
		for _, o := range reads {
			if o.here {
				o.g.members[o.g.self].local.WarmIndex(o.hash)
			}
		}
		for _, o := range reads {
			if o.here {
				o.g.members[o.g.self].local.WarmEntry(o.hash)
			}
		}
	}
	for _, o := range reads {
		o.readHere(now)
	}
}

// collect fills the result of one operation, if it is decided; took is what the segment has taken.
func (s *Session) collect(op *record.Op, sl *slot, res *record.Result, took time.Duration) (decided bool) {
	switch {
	case sl.read != nil && sl.read.state == agreed: // decided, so it needs no lock: see finish
		enc := sl.read.value
		if sl.read.ballot.IsZero() {
			enc = nil
		}
		*res = s.c.result(op, enc, s.now, s.era)
		s.traceRead(sl, op, res, took)
	case sl.read != nil && sl.read.state == unaffordable:
		sl.read.noMemory(res)
		s.traceRead(sl, op, res, took)
	case sl.mut != nil:
		*res = sl.mut.m.res
		s.traceMutation(sl.mut, op, took)
	case sl.read == nil:
		s.traceUntried(op, res)
	default:
		return false
	}
	return true
}

// readByRound reads a key with a consensus round that changes nothing. It asks the favoured coordinator that is not in
// tried and adds it to tried, because a coordinator that does not answer may be hung. Once all have been tried, it
// starts over.
func (s *Session) readByRound(
	op *record.Op, hash uint64, deadline time.Time, tried *mask, t trace,
) (record.Result, bool) {
	p, g := s.c.group(hash)
	s.pending.Store(1)
	f := s.newForward(p, op, hash, deadline, t)
	f.start(g, *tried, clock.Now(), true)
	s.wait(deadline, nil, s.muts[len(s.muts)-1:])
	s.traceForward(f)
	f.m.op = record.Op{} // as in Execute: s may be a session of its own
	if *tried = f.tried; f.tried|s.c.downFor(f.g, op) == f.g.all() {
		*tried = 0
	}
	res := f.m.res
	return res, res.Status == record.Found || res.Status == record.NotFound
}

// isTwin reports whether sl's get shares the read of an earlier one.
func (s *Session) isTwin(sl *slot) bool {
	return sl.twin > 0 && sl.read != nil && s.slots[sl.twin-1].read == sl.read
}
