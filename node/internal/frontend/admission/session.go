package admission

import (
	"slices"
	"time"

	"kai/node/internal/replication/quorum"
	"kai/node/internal/replication/session"
	"kai/node/record"
)

const (
	// mutationBytes is what a mutation counts as beside its key and value, so that many small ones are bulk too.
	mutationBytes = 512
	// smallWrite and smallRead are the sizes below which a group takes no part of a window.
	smallWrite = 16 << 10
	smallRead  = 64 << 10
	// A connection is light while it takes at least lightEvery to write lightBytes in small groups.
	lightBytes = 32 << 10
	lightEvery = 250 * time.Millisecond
	// minPause and maxPause bound the time between looks at a backlog.
	minPause = 2 * time.Millisecond
	maxPause = 50 * time.Millisecond
)

// Open is a session.Opener whose sessions wait for admission. It sets the client's Meter and Granted.
func (c *Controller) Open(client session.Client) session.Session {
	s := &admitted{c: c, meter: meter{replies: &c.replies}, abandoned: client.Abandoned}
	client.Meter, client.Granted = &s.meter, func() int { return s.grant }
	s.inner = c.opts.Open(client)
	return s
}

// admitted is the session of one connection.
type admitted struct {
	c     *Controller
	inner session.Session
	meter meter
	flows [numCauses]flow
	// abandoned reports that the client has given up; it may be nil.
	abandoned func() bool

	grant      int       // see session.Client.Granted
	valueBytes int64     // mean size of the values of the last gets, if they were large
	written    int64     // in small groups, since writtenAt
	writtenAt  time.Time // when written last reached lightBytes
}

// Execute implements session.Session. The time that it returns includes the wait for admission. A small group from a
// light connection passes without a lock or a look at the clock.
func (s *admitted) Execute(ops []record.Op, results []record.Result) time.Duration {
	if s.meter.held > 0 {
		s.Release() // a connection holds nothing while it waits
	}
	if len(results) > 0 && results[0].Cause == record.Deferred {
		return s.resume(ops, results)
	}
	var writeBytes, gets int64
	for i := range ops {
		if op := &ops[i]; op.Mutates() {
			writeBytes += weight(op)
		} else {
			gets++
		}
	}
	var took time.Duration
	switch readBytes := gets * s.valueBytes; {
	case writeBytes >= smallWrite:
		took = s.admit(causeWrites, writeBytes, ops, results, time.Now())
	case writeBytes > 0 && s.heavy(writeBytes):
		took = s.admit(causeWrites, 0, ops, results, time.Now())
	case readBytes >= smallRead:
		took = s.admit(causeReads, min(readBytes, sessionBytes), ops, results, time.Now())
	default:
		took = s.inner.Execute(ops, results)
	}
	if s.meter.refused || writeBytes > 0 && lacksMemory(results) {
		took += s.deferLarge(ops, results)
	}
	if gets > 0 {
		s.valueBytes = s.meter.settle(results)
	}
	return took
}

// weight is what a mutation counts as, without the stored value that it reads.
func weight(op *record.Op) int64 { return int64(mutationBytes + len(op.Key) + len(op.Value)) }

// Close implements session.Session.
func (s *admitted) Close() {
	s.inner.Close()
	s.meter.keep(0)
}

// Release implements session.Session.
func (s *admitted) Release() {
	s.inner.Release()
	s.meter.keep(0)
}

// heavy counts a small group, and reports whether the connection writes so fast that it should heed a backlog now.
func (s *admitted) heavy(bytes int64) bool {
	if s.written += bytes; s.written < lightBytes {
		return false
	}
	last := s.writtenAt
	s.written, s.writtenAt = 0, time.Now()
	return s.writtenAt.Sub(last) < lightEvery
}

// admit executes a group once its replicas are ready and bytes of k's window are free. bytes may be 0.
func (s *admitted) admit(
	k cause, bytes int64, ops []record.Op, results []record.Result, arrived time.Time,
) time.Duration {
	c := s.c
	deadline, w := arrived.Add(c.opts.MaxWait), c.window(k)
	for pause, holding, waitedFor := minPause, false, k; ; {
		pressure := s.pressure(k, ops)
		stale := time.Since(arrived) > c.opts.RequestTimeout && s.unwanted(ops)
		if holding && (stale || pressure != quorum.Ready) { // others can use the window
			w.release(bytes)
			holding = false
		}
		switch {
		case stale:
			return s.refuse(waitedFor, results, arrived)
		case pressure == quorum.Backlogged:
			if waitedFor = causeBacklog; !c.wait(causeBacklog, nil, time.After(pause), deadline) {
				return s.refuse(causeBacklog, results, arrived)
			}
			pause = min(2*pause, maxPause)
		case pressure == quorum.Ready && bytes > 0 && !holding:
			waitedFor = k
			if holding = c.acquire(k, &s.flows[k], bytes, deadline); !holding {
				return s.refuse(k, results, arrived)
			}
		default: // without a quorum the group may take its whole timeout, so it stays out of the window
			began := time.Now()
			took := s.inner.Execute(ops, results)
			if holding {
				w.finish(bytes, began)
			}
			return began.Sub(arrived) + took
		}
	}
}

// unwanted reports that a group only reads, and that its client has given up.
func (s *admitted) unwanted(ops []record.Op) bool {
	writes := slices.ContainsFunc(ops, func(op record.Op) bool { return op.Mutates() })
	return !writes && s.abandoned != nil && s.abandoned()
}

// pressure returns Backlogged if a bulk write should wait, otherwise NoQuorum if any operation lacks a quorum.
func (s *admitted) pressure(k cause, ops []record.Op) quorum.Pressure {
	worst := quorum.Ready
	for i := range ops {
		switch p := s.c.opts.Pressure(ops[i].Key); {
		case p == quorum.Backlogged && k == causeWrites && ops[i].Mutates():
			return p
		case p == quorum.NoQuorum:
			worst = p
		}
	}
	return worst
}

// refuse answers a group that was never executed, and returns how long it waited.
func (s *admitted) refuse(k cause, results []record.Result, arrived time.Time) time.Duration {
	s.c.waits[k].refused.Add(int64(len(results)))
	session.Refuse(results, record.Overloaded)
	return time.Since(arrived)
}
