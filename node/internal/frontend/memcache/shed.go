package memcache

import (
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"
)

// This file sheds load. Refusing a command costs a good part of what serving it does, so a node that refused its excess
// load would have no time left for the rest. It limits new connections instead, which the kernel turns away at no cost
// to the process. A connection that the kernel has admitted is served like any other.
//
// The limit is a credit. A new connection takes one unit, and returns it at its end unless its client has given up.
// Each reply that is in time earns a fraction. A client gives up only once on a connection, so that fraction bounds
// the wasted work, and it is also the share by which new connections gain on established ones.

const (
	// behindAt is the average wait of input from which a node is behind. Clients that give up on a node that reads
	// promptly have waited for something that shedding cannot help, such as a quorum.
	behindAt = 40 * time.Millisecond

	// Shedding begins once more than one client has given up for every repliesPerWaste replies, by a margin of minWaste
	// clients, and for wastingFor. The backlog of a pause is gone sooner.
	repliesPerWaste, minWaste = 8, 16
	wastingFor                = 250 * time.Millisecond
	// calmFor is the time without a limit on new connections after which shedding ends.
	calmFor = time.Second

	// fullCredit admits all attempts to connect, and a part of it admits that part of them.
	fullCredit = 64
	// A reply earns earnedBehind while the node is behind, and earnedPrompt otherwise.
	earnedBehind, earnedPrompt = 1.0 / 64, 1.0 / 8
	// A listen queue of floodedQueue connections closes if the node is behind and the waste has reached floodWaste
	// within floodWatch. Until the shedding begins, a flood would otherwise queue many seconds of work that nobody
	// waits for.
	floodedQueue = 128
	floodWaste   = 4
	floodWatch   = 10 * time.Second
	// regulateEvery bounds the cost of replacing the listen queue's filter.
	regulateEvery = 25 * time.Millisecond

	fixOverload = "give the nodes more CPU, add nodes, or send fewer requests"
)

// shedder limits the new connections of one listener while its work is being wasted. Times are by monotonic.
type shedder struct {
	log      *slog.Logger
	shedding atomic.Bool

	mu       sync.Mutex
	queue    listenQueue
	flooded  bool // see floodedQueue
	stopping bool // see stopAdmitting
	// meanWait covers about the last 64 reads. It is an average because a CPU quota makes a node work in bursts, at the
	// end of which even an overloaded one reads promptly.
	meanWait time.Duration
	lateAt   int64 // the last read that had waited for behindAt

	waste                  float64 // the clients that have given up, beyond those that repliesPerWaste allows
	wastingSince, wastedAt int64
	watchedUntil           int64 // see floodWatch

	credit       float64
	regulatedAt  int64
	limitedAt    int64 // when the listen queue was last not fully open
	countedUntil int64 // see review
}

func (s *shedder) active() bool { return s.shedding.Load() }

// noteRead takes the time for which input was unread, including any time in the listen queue.
func (s *shedder) noteRead(now int64, wait time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.meanWait += (min(wait, 5*behindAt) - s.meanWait) / 64
	if wait >= behindAt {
		s.lateAt = now
	}
}

// behind reports whether input waits to be read. The caller holds mu.
func (s *shedder) behind(now int64) bool {
	return s.meanWait >= behindAt && now-s.lateAt < int64(lookEvery)
}

// noteReply counts a reply whose client has not given up.
func (s *shedder) noteReply(now int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.waste = max(0, s.waste-1.0/repliesPerWaste)
	if s.behind(now) {
		s.earn(now, earnedBehind)
	} else {
		s.earn(now, earnedPrompt)
	}
}

// noteWaste counts a client that has given up. Nothing else begins the shedding.
func (s *shedder) noteWaste(now int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.meanWait < behindAt {
		return
	}
	if s.waste == 0 || now-s.wastedAt > int64(2*wastingFor) {
		s.waste, s.wastingSince = 0, now
	}
	s.waste, s.wastedAt = min(s.waste+1, 2*minWaste), now
	if s.waste >= floodWaste {
		s.watchedUntil = now + int64(floodWatch)
	}
	if s.active() || s.waste < minWaste || now-s.wastingSince < int64(wastingFor) {
		s.earn(now, 0)
		return
	}
	s.shedding.Store(true)
	s.credit, s.limitedAt = fullCredit, now
	s.countedUntil = now - int64(time.Second) + 1 // a second counts from its beginning
	s.regulate(now)
	s.log.Warn("the node is overloaded, and delays new client connections", "fix", fixOverload)
}

// addCredit takes the unit of a new connection, or returns that of one that has ended.
func (s *shedder) addCredit(now int64, units float64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.earn(now, units)
}

// earn is addCredit for a caller that holds mu.
func (s *shedder) earn(now int64, units float64) {
	s.credit += units
	if s.flooded && units < 0 || now-s.regulatedAt >= int64(regulateEvery) {
		s.regulate(now)
	}
}

// regulate has the listen queue admit the share that the credit allows. The caller holds mu.
func (s *shedder) regulate(now int64) {
	share, queued := 1.0, 0.0 // queued connections have yet to take their units
	if s.active() || now < s.watchedUntil {
		queued = float64(s.queue.length())
	}
	s.regulatedAt = now
	s.credit = min(s.credit, queued+2*fullCredit)
	s.flooded = queued >= floodedQueue && s.meanWait >= behindAt
	switch {
	case s.stopping || s.flooded:
		share = 0
	case s.active():
		share = min(1, max(0, math.Floor(s.credit-queued)/fullCredit))
	}
	if share < 1 {
		s.limitedAt = now
	}
	if err := s.queue.admit(share); err != nil {
		s.log.Warn("cannot turn new client connections away, so overload may last longer",
			"error", err, "fix", "listen with plain TCP, not Multipath TCP")
	}
}

// review runs at each sweep, and ends the shedding once the node has been calm. It returns the seconds of shedding
// that have begun since the last call.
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
	if !s.behind(now) {
		s.credit = max(0, s.credit) + fullCredit/4 // there may be no connection left that could earn any
	} else if s.credit < 0 {
		s.credit *= 0.75 // the debt of a flood must not keep out those who come after it
	}
	s.regulate(now)
	if now-s.limitedAt >= int64(calmFor) {
		s.shedding.Store(false)
		s.log.Info("the node is no longer overloaded")
	}
	return seconds
}

// queued returns the length of the listen queue.
func (s *shedder) queued() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.queue.length()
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
