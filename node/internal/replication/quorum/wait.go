package quorum

import (
	"time"

	"kai/node/internal/base/clock"
)

// hedging is when a segment asks more nodes.
type hedging struct {
	readsAt  time.Duration // by clock.Now; 0 until the segment has had to wait for the first time
	readsGap time.Duration
	patience time.Duration // with a coordinator
}

// wait blocks until the segment is decided. It asks more replicas when reads take long, and other coordinators when
// mutations take long or are refused.
func (s *Session) wait(deadline time.Time, reads []*readOp, muts []*forward) {
	h, first := hedging{readsGap: s.c.hedgeAfter()}, never
	if len(muts) > 0 {
		h.patience = s.c.opts.Pace.Tolerance()
		for _, f := range muts {
			h.patience += timePerOperation + timePerByte*time.Duration(len(f.m.op.Value)+s.grant)
		}
		h.patience = min(h.patience, s.c.opts.Timeout/4)
		first = h.patience
	}
	if len(reads) > 0 {
		first = min(first, h.readsGap)
	}
	s.timer.Reset(first)
	defer s.timer.Stop()
	for {
		select {
		case <-s.wake:
		case <-s.timer.C:
		}
		// After the timer, too: who finds the channel full does not know whether its token was taken before.
		if s.pending.Load() == 0 {
			return
		}
		s.timer.Reset(s.attend(&h, deadline, reads, muts))
	}
}

// attend does what is due for an undecided segment, and returns the time until it should be called again.
//
//go:noinline
func (s *Session) attend(h *hedging, deadline time.Time, reads []*readOp, muts []*forward) time.Duration {
	now := clock.Now()
	left := deadline.Sub(clock.Time(now))
	next := max(left, s.c.opts.Timeout/8)
	if h.readsAt == 0 {
		h.readsAt = s.began + h.readsGap
	}
	switch {
	case len(reads) == 0:
	case left <= 0:
		for _, o := range reads {
			o.expire()
		}
	default:
		if now >= h.readsAt {
			for _, o := range reads {
				o.hedge(now)
			}
			h.readsGap *= 2
			h.readsAt = now + h.readsGap
		}
		next = min(h.readsAt-now, left)
	}
	for _, f := range muts {
		if f.stalled.Swap(false) && f.advance(now, s.pending.Load() == 1) {
			f.stalled.Store(true)
			next = min(next, minBackoff)
		}
		if left > 0 || clock.Time(now).Before(f.m.cutoff) {
			next = min(next, f.hedge(now, h.patience))
		}
		if left <= 0 {
			f.expire(now)
		}
	}
	s.flush()
	return next
}
