package quorum

import (
	"slices"
	"sync"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// lookCloser decides the gets that the first replies left open, and ends the segment. They run concurrently, because
// each may have to wait for a disk or for a hung replica.
func (s *Session) lookCloser(ops []record.Op, results []record.Result) {
	var others sync.WaitGroup
	last := -1
	for i, sl := range s.slots {
		if sl.read == nil || !sl.read.state.closer() || s.isTwin(&sl) {
			continue
		}
		if k := last; k >= 0 {
			branch := s.traceBranch()
			others.Go(func() {
				x := s.c.Session()
				defer x.Close()
				x.began, x.slots, x.caller, x.trace = s.began, s.slots, s.caller, branch
				x.look(&ops[k], &s.slots[k], &results[k])
			})
		}
		last = i
	}
	s.look(&ops[last], &s.slots[last], &results[last])
	others.Wait()
	s.ended = clock.Now()
	for i, sl := range s.slots {
		if s.isTwin(&sl) && sl.read.state.closer() {
			results[i] = results[sl.twin-1]
			if results[i].Cause != record.NoMemory {
				s.traceRead(&sl, &ops[i], &results[i], s.ended-s.began)
			}
		}
	}
}

// look decides one get.
func (s *Session) look(op *record.Op, sl *slot, res *record.Result) {
	o, timeout := sl.read, s.c.opts.Timeout
	if o.state == failed { // perhaps at once, but a broken link or a restarted node may be back in a moment
		timeout /= 4
	} else {
		s.c.counters.UnreconciledGets.Add(1)
	}
	switch {
	case o.state == failed && o.g.damaged(o.corrupt):
		*res = undecidedRead(failedCorrupt)
	case !o.stale && s.c.quorumDown(o.g, op):
		s.c.counters.FailedFast.Add(1)
		*res = undecidedRead(failedDown)
	default:
		*res = s.readSlow(op, sl.hash, clock.Time(s.began+timeout), o.trace.trace)
	}
	s.traceRead(sl, op, res, clock.Now()-s.began)
	if !o.afford(len(res.Value)) {
		o.noMemory(res)
	}
}

// readSlow reads a key whose replicas differ, or of whose replicas too few answered. It takes the newest state of a
// read quorum and returns it once a write quorum has accepted it at its original ballot, so that no later read can
// return an older state. If a concurrent proposal prevents that, a round of the favoured coordinator decides.
func (s *Session) readSlow(op *record.Op, hash uint64, deadline time.Time, t trace) record.Result {
	c := s.c
	var buf []byte
	var tried, refusing mask
	cutoff := c.cutoff(op, clock.Time(s.began+c.opts.Timeout))
	_, last := c.group(hash)
	for try := 0; ; try++ {
		deadline = c.extended(last, refusing, deadline, cutoff)
		left := time.Until(deadline)
		if left <= 0 {
			return undecidedRead(failedDeadline)
		}
		if try > 0 {
			time.Sleep(min(minBackoff<<min(try, 5), left))
		}
		p, g := c.group(hash)
		if try > 1 && c.quorumDown(g, op) {
			return undecidedRead(failedDown)
		}
		timeout, now := c.roundTime(g, s.began, clock.Now(), deadline, cutoff), c.now()
		req := message.Request{Kind: message.Read, Era: c.Era(), Hash: hash, Key: op.Key}
		r := c.round(p, g, &req, readQuorum, timeout, t)
		s.traceRound(r)
		won := r.won()
		last, refusing = g, r.refusing()
		if !won && g.damaged(r.corrupt) {
			r.release()
			return undecidedRead(failedCorrupt) // a repair outlasts the request timeout
		}
		settled := won && g.writes(r.atMax)
		buf = append(buf[:0], r.state...)
		empty := r.max.IsZero()
		r.release()
		if !won {
			continue
		}
		if !settled && !empty {
			c.counters.WriteBacks.Add(1)
			req.Kind, req.Record = message.Accept, buf
			w := c.round(p, g, &req, writeQuorum, timeout, t)
			settled, refusing = w.won(), w.refusing()
			s.traceRound(w)
			w.release()
		}
		if settled {
			return c.result(op, buf, now, req.Era)
		}
		// A coordinator may be hung, so the first ones get little time and later ones more.
		wait := min(timeout, c.opts.Timeout>>max(4-try, 0))
		res, ok := s.readByRound(op, hash, time.Now().Add(wait), &tried, t)
		if !ok && res.Detail == failedFull.String() {
			refusing = g.all()
			res, ok = s.readAround(op, hash, deadline, t)
		}
		if ok {
			res.Value = slices.Clone(res.Value)
			return res
		}
	}
}

func undecidedRead(why failure) record.Result {
	status := record.Unavailable
	if why == failedCorrupt {
		status = record.Corrupt
	}
	return record.Result{Status: status, Detail: why.String()}
}

// now is the time that records expire by.
func (c *Coordinator) now() uint32 { return uint32(c.opts.Clock().Unix()) }

// result reads an encoded record, checked by the codec or the store, as the answer to a get at now and in era. Its
// value aliases enc.
func (c *Coordinator) result(op *record.Op, enc []byte, now, era uint32) record.Result {
	if len(enc) == 0 {
		return record.Result{Status: record.NotFound}
	}
	var rec record.Record
	record.View(enc, &rec)
	rec.Flush(op.Key, era)
	res, _ := op.Apply(&rec, 0, now, c.opts.MaxValue)
	return res
}
