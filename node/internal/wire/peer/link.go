package peer

import (
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/wire/arrival"
	"kai/node/internal/wire/message"
)

// link is one connection of a Client, from handshake to break. Calls never move to another link:
// the reply to what was sent here can only come from here.
type link struct {
	c     *Client
	out   outbox
	in    *inbox
	slots slots // under out.mu, but for claim

	asleep  bool          // under out.mu: upkeep keeps no deadlines now
	leaving bool          // under out.mu; the reader sets it: the server ends, and is asked nothing more
	wake    chan struct{} // to upkeep; holds one

	now    atomic.Int64 // coarse clock in ns of clock.Now, not older than a tick while calls wait
	heard  atomic.Int64 // when something was read last
	sample atomic.Uint64
	// sampleAt is when the call sample was sent, sampled the tick in which; under out.mu until
	// sample is stored.
	sampleAt, sampled int64

	claimed []uint64     // slots the reader answered and did not give back yet
	answer  message.Call // the reader's, for one reply after the other

	backlog backlog

	once  sync.Once
	cause error
}

func newLink(c *Client, conn net.Conn, in *inbox) *link {
	l := &link{c: c, in: in, wake: make(chan struct{}, 1), asleep: true}
	l.out.init(conn, c.opts.WriteTimeout, &c.count, l.giveUp)
	l.out.crowded, l.out.stopped = l.crowded, l.stopped
	now := int64(clock.Now())
	l.now.Store(now)
	l.heard.Store(now)
	return l
}

// crowded reports that others than who sent what is gathered now wait for replies: their callers
// are likely to send next. out.mu is held.
func (l *link) crowded() bool { return l.slots.pending() > int(l.out.frames) }

// stopFor is how long this process has not run for what its links have not sent to be too old: they end. The other side would take it for new, and put a write
// that was given up long ago on top of what has been written since.
const stopFor = 2 * time.Second

// stopped reports that upkeep should have looked at the clock long ago.
func (l *link) stopped() bool { return int64(clock.Now())-l.now.Load() > int64(stopFor) }

// fail ends the link: the reader wakes up and tears it down. The first cause counts.
func (l *link) fail(err error) {
	l.once.Do(func() {
		l.cause = err
		_ = l.out.conn.Close()
	})
}

// giveUp is fail for a peer that does not take what it is sent: what the kernel has not brought there by now is too old, see stopFor, and is thrown away.
func (l *link) giveUp(err error) {
	if tcp, ok := l.out.conn.(interface{ SetLinger(sec int) error }); ok {
		_ = tcp.SetLinger(0)
	}
	l.fail(err)
}

// up turns the peer healthy, and says so.
func (l *link) up() {
	l.c.healthy.Store(true)
	l.c.opts.Up()
}

// run serves the link until it breaks, and then answers all that is pending.
func (l *link) run() error {
	var children sync.WaitGroup
	children.Go(l.out.run)
	children.Go(l.upkeep)
	l.c.link.Store(l)
	l.up()
	l.fail(l.read())
	l.c.healthy.Store(false)
	l.c.link.Store(nil)
	l.out.close()
	children.Wait()
	l.bury()
	return l.cause
}

// send appends the call's frame and remembers the call, or returns why not.
func (l *link) send(call *message.Call) message.Status {
	if call.Request.Check() != nil {
		return message.Invalid
	}
	o := &l.out
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.closed || l.leaving {
		return message.Unreachable
	}
	if call.Timeout < 0 || len(o.buf) >= l.c.opts.MaxQueueBytes {
		l.c.count.busy.Add(1)
		return message.Busy
	}
	s, id := l.slots.take(l.c.opts.MaxCalls)
	if s == nil {
		l.c.count.busy.Add(1)
		return message.Busy
	}
	at := len(o.buf)
	o.buf = message.AppendRequest(o.buf, id, &call.Request)
	if len(o.buf)-at > l.c.frame {
		o.buf = o.buf[:at]
		l.slots.untake(id)
		return message.Invalid
	}
	o.frames++
	l.stamp(call, id)
	deadline := l.now.Load() + int64(l.c.opts.Tick+call.Timeout) // now may be a tick ago
	s.remember(call, o.base+uint64(at), deadline)
	s.id.Store(id) // from here on it may be answered
	return 0
}

// stamp keeps the coarse clock going, and now and then takes the time of a read. out.mu is held.
func (l *link) stamp(call *message.Call, id uint64) {
	if l.asleep {
		l.asleep = false
		l.now.Store(int64(clock.Now()))
		poke(l.wake)
	}
	if now := l.now.Load(); call.Kind == message.Read && now != l.sampled && l.sample.Load() == 0 {
		l.sampled, l.sampleAt = now, int64(clock.Now())
		l.sample.Store(id)
	}
}

// read answers calls as replies come in, until the connection ends.
func (l *link) read() error {
	for {
		if err := l.in.fill(); err != nil {
			return fmt.Errorf("peer: read: %w", err)
		}
		now := int64(clock.Now())
		l.heard.Store(now)
		if !l.leaving && !l.c.healthy.Load() {
			l.up()
		}
		l.c.opts.BatchBegin()
		err := l.batch(now)
		left := l.giveBack()
		l.c.opts.BatchEnd()
		if err == nil && left {
			err = errLeft
		}
		if err != nil {
			return fmt.Errorf("peer: read: %w", err)
		}
	}
}

// batch handles the frames that are there.
func (l *link) batch(now int64) error {
	var frames uint64
	defer func() { l.c.count.framesIn.Add(frames) }()
	for {
		frame, err := l.in.next()
		if err != nil || frame == nil {
			return err
		}
		frames++
		if err := l.handle(frame, now); err != nil {
			return err
		}
	}
}

var (
	errUnknownFrame = errors.New("unknown frame type")
	errStopped      = errors.New("this process was paused, so queued requests are stale")
	errLeft         = errors.New("the peer is shutting down")
)

func (l *link) handle(frame []byte, now int64) error {
	h, err := message.ParseHead(frame)
	if err != nil {
		return err
	}
	switch {
	case h.Type == message.TypeReply:
		l.reply(h, frame, now)
	case h.Type == typePong:
		l.c.observe(time.Duration(now - int64(h.ID)))
		l.c.opts.Clocks.Observe(arrival.Parse(message.Body(frame)), time.Duration(h.ID), clock.Now())
	case h.Type == typeBacklog:
		l.backlog.heard(h, now)
	case h.Type == typeLeave:
		l.c.healthy.Store(false)
		l.out.mu.Lock()
		l.leaving = true
		l.out.mu.Unlock()
	case h.Type < message.TypeControl:
		return fmt.Errorf("%w: %d", errUnknownFrame, h.Type)
	}
	return nil // a control frame of a later build says nothing to this one
}

func (l *link) reply(h message.Head, frame []byte, now int64) {
	s := l.slots.claim(h.ID)
	if s == nil {
		l.c.count.late.Add(1)
		return
	}
	if l.sample.Load() == h.ID {
		at := l.sampleAt
		l.sample.Store(0)
		l.c.observe(time.Duration(now - at))
	}
	call := &l.answer
	if err := message.DecodeReply(h, message.Body(frame), s.asked(), &call.Reply); err != nil {
		// The peer did something and tells it in words this build does not know.
		if l.c.quiet.Allow("reply", time.Minute) {
			l.c.opts.Logger.Error("cannot decode a peer's reply; check that the nodes run compatible versions",
				"node", l.c.opts.Node, "error", err)
		}
		call.Reply = message.Reply{Status: message.TimedOut}
	}
	call.Reply.Came = time.Duration(now)
	s.claimed(call)
	l.claimed = append(l.claimed, h.ID)
	call.Completion.Done(call)
}

// giveBack returns the slots of a whole batch under one lock. left: the server ends, and has answered all.
func (l *link) giveBack() (left bool) {
	if len(l.claimed) == 0 && !l.leaving {
		return false
	}
	l.out.mu.Lock()
	defer l.out.mu.Unlock()
	for _, id := range l.claimed {
		l.slots.untake(id)
	}
	l.claimed = l.claimed[:0]
	return l.leaving && l.slots.pending() == 0
}

// bury answers all that is pending when the link is closed: nothing is added any more.
func (l *link) bury() {
	l.out.mu.Lock()
	sent, used := l.out.base, l.slots.used
	l.out.mu.Unlock()
	l.c.opts.BatchBegin()
	for i := range used {
		id := l.slots.at(i).id.Load()
		s := l.slots.claim(id)
		if s == nil {
			continue
		}
		var call message.Call
		if s.claimed(&call); s.at < sent {
			l.c.count.timeouts.Add(1)
			answer(&call, message.TimedOut)
		} else {
			answer(&call, message.Unreachable)
		}
	}
	l.c.opts.BatchEnd()
}
