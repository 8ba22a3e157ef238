package peer

import (
	"errors"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/wire/message"
)

var errSilent = errors.New("peer: heartbeat timed out")

// upkeep keeps deadlines while calls wait, and the heartbeat always, until the link closes.
func (l *link) upkeep() {
	o := &l.c.opts
	timer := time.NewTimer(o.Heartbeat)
	defer timer.Stop()
	beat := int64(clock.Now())
	if o.Clocks != nil { // writes can be compared only from the first reading on
		l.ping(beat)
	}
	var late []uint64
	for {
		select {
		case <-l.out.done:
			return
		case <-l.wake:
		case <-timer.C:
		}
		now := int64(clock.Now())
		if l.stopped() { // before the clock is right again: whoever is about to write would not notice
			l.out.drop()
		}
		l.now.Store(now)
		if now-beat >= int64(o.Heartbeat) {
			beat = now
			l.ping(now)
		}
		silent := now - l.heard.Load()
		if silent > int64(o.Suspect) {
			l.c.healthy.Store(false)
		}
		if silent > int64(o.Dead) && now-l.out.moved.Load() > int64(o.Dead) { // who takes a large frame, bit by bit, answers behind it
			l.giveUp(errSilent)
		}
		var waiting bool
		if late, waiting = l.sweep(late[:0], now); waiting {
			timer.Reset(o.Tick)
		} else {
			timer.Reset(o.Heartbeat)
		}
	}
}

// ping asks for a sign of life, also if there was one just now: the answer tells how far the peer is, and a busy link may carry nothing else that does. Its id, which comes back, is the time.
func (l *link) ping(now int64) {
	o := &l.out
	o.mu.Lock()
	// A full queue is asked for enough already.
	if !o.closed && len(o.buf) < l.c.opts.MaxQueueBytes {
		o.buf = message.AppendControl(o.buf, typePing, uint64(now), nil)
		o.frames++
	}
	o.mu.Unlock()
	o.flush()
}

// sweep answers calls whose time is up, pushes out what nobody flushed, and reports whether calls
// still wait.
func (l *link) sweep(late []uint64, now int64) ([]uint64, bool) {
	o := &l.out
	o.mu.Lock()
	late = l.slots.overdue(late, now)
	o.mu.Unlock()
	n := 0
	if len(late) > 0 {
		l.c.opts.BatchBegin()
		defer l.c.opts.BatchEnd()
	}
	for _, id := range late {
		s := l.slots.claim(id)
		if s == nil {
			continue // the reply came just now, or the link broke
		}
		var call message.Call
		s.claimed(&call)
		l.sample.CompareAndSwap(id, 0)
		late[n] = id
		n++
		l.c.count.timeouts.Add(1)
		answer(&call, message.TimedOut)
	}
	o.flush()
	o.mu.Lock()
	for _, id := range late[:n] {
		l.slots.untake(id)
	}
	idle := l.slots.pending() == 0
	left := idle && l.leaving
	l.asleep = idle
	o.mu.Unlock()
	if left {
		l.fail(errLeft)
	}
	return late, !idle
}
