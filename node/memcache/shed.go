package memcache

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

// This file sheds load. Refusing a command costs a good part of what serving it does, so a node that refused its excess
// load would have no time left for the rest. It limits its connections instead: those that it has are served at its
// capacity, and the kernel turns new ones away at no cost to the process.

const (
	// A node is overloaded once its input has waited standingWait on average, for standingFor. The backlog of a pause
	// or of a burst is gone sooner.
	standingWait = 100 * time.Millisecond
	standingFor  = 250 * time.Millisecond
	// calmFor is the time without a sign of overload after which shedding ends.
	calmFor = time.Second
	// targetWait is the average wait of established connections up to which a node that sheds load takes more.
	targetWait = 40 * time.Millisecond

	// maxQueueWait is the age at which a connection is served although the node is behind.
	maxQueueWait = time.Second
	// grantEvery is the interval at which new connections are granted.
	grantEvery = 10 * time.Millisecond

	// floodedQueue is the length from which a late listen queue closes even before the node sheds load.
	floodedQueue = 128
	// floodLook is the shortest interval at which the accept loop looks for that.
	floodLook = time.Millisecond
)

// trend follows the waits in one queue. It averages them, because a CPU quota makes a node work in bursts, at the end
// of which even an overloaded one reads promptly.
type trend struct {
	mean   time.Duration // of about the last 64 waits
	since  int64         // when the queue began to stand, or 0
	longAt int64         // the last long wait
}

// add reports whether the queue has been standing for standingFor.
func (t *trend) add(now int64, wait time.Duration) bool {
	t.mean += (min(wait, 2*standingWait) - t.mean) / 64
	if t.mean < standingWait {
		t.since = 0
		return false
	}
	if wait < standingWait {
		return false
	}
	if t.since == 0 || now-t.longAt > int64(2*standingFor) {
		t.since = now
	}
	t.longAt = now
	return now-t.since >= int64(standingFor)
}

// shedder decides when the connections of one listener overload the node. Times are by monotonic.
type shedder struct {
	log      *slog.Logger
	shedding atomic.Bool
	// vacancies holds the places of clients that have left content.
	vacancies chan struct{}

	// The accept loop may take granted more connections, of the allowance of the current interval.
	granted, allowance int
	// lookAt is when the accept loop next looks for a flood.
	lookAt int64

	mu           sync.Mutex
	queue        listenQueue
	valve        valve
	flooded      bool  // see lookForFlood
	stopping     bool  // see stopAdmitting
	reads        trend // of established connections
	arrivals     trend // of first input, which includes the listen queue
	lateReads    int   // since the last grant
	pressedAt    int64 // the last sign of overload
	countedUntil int64 // see review
}

func (s *shedder) init(log *slog.Logger, queue listenQueue) {
	s.log, s.queue = log, queue
	s.vacancies = make(chan struct{}, 2*longQueue)
}

func (s *shedder) active() bool { return s.shedding.Load() }

// noteRead takes the time for which the input of an established connection was unread.
func (s *shedder) noteRead(now int64, wait time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if wait >= promptWithin {
		s.lateReads++
	}
	if s.reads.add(now, wait) {
		s.press(now)
	}
}

// noteArrival takes the time for which a connection's first input was unread.
func (s *shedder) noteArrival(now int64, wait time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.arrivals.add(now, wait) {
		s.press(now)
	}
}

// press begins or prolongs the shedding. The caller holds mu.
func (s *shedder) press(now int64) {
	s.pressedAt = now
	if !s.shedding.Swap(true) {
		s.countedUntil = now - int64(time.Second) + 1 // a second counts from its beginning
		s.regulate(now)
		s.log.Warn("the node is overloaded, and delays new client connections", "fix", fixOverload)
	}
}

// regulate closes a long listen queue, which prolongs the shedding, and opens a short one. The caller holds mu.
func (s *shedder) regulate(now int64) {
	s.flooded = s.flooded && s.queue.length() >= floodedQueue
	share := 1.0
	if s.active() {
		s.valve.see(s.queue.length())
		if s.valve.length >= longQueue {
			s.pressedAt = max(s.pressedAt, now)
		}
		share = s.valve.share()
	} else {
		s.valve = valve{}
	}
	if s.flooded || s.stopping {
		share = 0
	}
	if err := s.queue.admit(share); err != nil {
		s.log.Warn("cannot turn new client connections away, so overload may last longer",
			"error", err, "fix", "listen with plain TCP, not Multipath TCP")
	}
}

// lookAtQueue is regulate for the accept loop.
func (s *shedder) lookAtQueue() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.regulate(monotonic())
}

// lookForFlood takes the time for which a connection was queued, and closes a listen queue that is both late and very
// long. Overload takes half a second to recognize, in which a flood would queue many seconds of work.
func (s *shedder) lookForFlood(age time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.flooded = s.flooded || age >= standingWait
	s.regulate(monotonic())
}

const fixOverload = "give the nodes more CPU, add nodes, or send fewer requests"

// review ends the shedding once the node has been calm. It returns the seconds of shedding that have begun since the
// last call.
func (s *shedder) review(now int64) (seconds uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.active() {
		s.regulate(now) // a flood may have ended without an accepted connection
		return 0
	}
	for ; now-s.countedUntil >= int64(time.Second); s.countedUntil += int64(time.Second) {
		seconds++
	}
	s.valve.widen()
	s.regulate(now)
	if now-s.pressedAt >= int64(calmFor) {
		s.shedding.Store(false)
		s.reads, s.arrivals = trend{}, trend{}
		s.regulate(now)
		s.log.Info("the node is no longer overloaded")
	}
	return seconds
}

// stopAdmitting closes the listen queue until release, unless it is empty. It returns the queue's length.
func (s *shedder) stopAdmitting() (queued int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if queued = s.queue.length(); queued > 0 {
		s.stopping = true
		s.regulate(monotonic())
	}
	return queued
}

// release opens the listen queue for good, because a supervisor may keep the socket for the next start.
func (s *shedder) release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queue.open()
	s.queue = listenQueue{}
}

// vacate lets a new connection take the place of one that has ended. Clients that connect for each request thus keep
// their share beside those that stay.
func (s *shedder) vacate() {
	select {
	case s.vacancies <- struct{}{}:
	default:
	}
}

// hold delays the accept loop until the node can take another connection. That one has waited in the listen queue for
// age, and waits for maxQueueWait at most.
func (s *shedder) hold(ctx context.Context, age time.Duration) {
	for began := time.Now(); s.granted == 0; {
		if age+time.Since(began) >= maxQueueWait || !s.active() {
			return
		}
		slept := time.Now()
		select {
		case <-s.vacancies:
			return
		case <-ctx.Done():
			return
		case <-time.After(grantEvery):
			s.grant(time.Since(slept))
			s.lookAtQueue()
		}
	}
	s.granted--
}

// grant ends an interval. The effect of new connections shows only later, so their allowance grows slowly, and only
// while the node has time to spare.
func (s *shedder) grant(interval time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// If the interval took much longer than it should, the process has not run, and a lack of reads means nothing.
	if s.lateReads == 0 && interval < grantEvery+promptWithin {
		s.reads.mean -= s.reads.mean / 16
	}
	s.lateReads = 0
	switch {
	case s.reads.mean >= targetWait:
		s.allowance = 0
	case s.reads.mean >= targetWait/4:
		s.allowance = max(1, s.allowance/2)
	default:
		s.allowance++
	}
	s.granted = s.allowance
}

// pace runs in the accept loop, before a connection is served.
func (l *listening) pace(c *conn) {
	s := &l.shedder
	if !s.active() {
		s.granted, s.allowance = 0, 0
		if now := monotonic(); now >= s.lookAt {
			s.lookAt = now + int64(floodLook)
			age, _ := c.socket.queuedFor()
			s.lookForFlood(age)
		}
		return
	}
	s.lookAtQueue()
	age, _ := c.socket.queuedFor()
	s.hold(l.ctx, age)
}

// leftContent reports that the client has ended the connection after it had its replies. One that has timed out
// answers its reply with a reset, or closes before the connection waits for it again.
func (c *conn) leftContent() bool {
	return c.presence.closedIn == 0 && (c.arrival.idleSince != 0 || c.life.ending()) && !c.socket.broken()
}

// worthHandshake reports whether a TLS client is still there. The waits of handshakes are measured, because under
// overload no connection may get as far as a command.
func (c *conn) worthHandshake() bool {
	s, now := &c.owner.shedder, monotonic()
	age := c.socket.inputAge()
	s.noteArrival(now, age)
	s.noteRead(now, min(age, time.Duration(now-c.arrival.idleSince)))
	return age < c.server.longWait || !c.closed()
}
