package repair

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
)

const streamPartitions = 64

// stream is the first of three replicas. New keys arrive at a steady rate and are dead at once. Each message takes
// a long time, as on a saturated node.
type stream struct {
	Local
	began   time.Time
	rate    float64 // of the keys that this node has to purge
	latency time.Duration

	mu            sync.Mutex
	purged        [streamPartitions]int
	busy, busiest int
	worked        time.Duration
}

func (s *stream) arrived() int { return int(time.Since(s.began).Seconds() * s.rate) }

func (s *stream) Born() (keys, bytes int64)        { return int64(3 * s.arrived()), 0 }
func (s *stream) Mortals(ring.Partition) uint32    { return uint32(s.arrived()) }
func (s *stream) MortalBytes(ring.Partition) int64 { return 0 }
func (s *stream) Flush()                           {}
func (s *stream) Healthy() bool                    { return true }

func (s *stream) Dead(p ring.Partition, _ []byte, _ time.Duration, limit int) (message.Dead, error) {
	s.mu.Lock()
	dead := s.arrived()/streamPartitions - s.purged[p]
	page := message.Dead{Count: min(dead, limit), Records: min(dead, limit), More: dead > limit, Due: -1}
	s.purged[p] += page.Count
	s.busy++
	s.busiest, s.worked = max(s.busiest, s.busy), s.worked+s.latency
	s.mu.Unlock()
	time.Sleep(s.latency) // stands for the scan and both messages
	s.mu.Lock()
	defer s.mu.Unlock()
	s.busy--
	return page, nil
}

func (s *stream) Send(call *message.Call) {
	call.Reply = message.Reply{Status: message.OK}
	call.Completion.Done(call)
}

// backlog runs the purges for an hour, and returns for how long keys have arrived that are still there.
func (s *stream) backlog(t *testing.T) time.Duration {
	s.began = time.Now()
	c := ring.Configuration{Epoch: 1, Members: []ring.NodeID{"a", "b", "c"}}
	r := newRepairer(Options{
		Self: "a", Partitions: streamPartitions, Local: s, Rest: 9, Pause: 30 * time.Second,
		Configuration: func(ring.Partition) ring.Configuration { return c }, Logger: slog.New(slog.DiscardHandler),
		Peer: func(ring.NodeID) Replica { return s }, PurgeAge: func() time.Duration { return time.Second },
	})
	for p := range ring.Partition(streamPartitions) {
		r.looks.note(p, 1, false, nil)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	r.purgeLoop(ctx)
	left := s.arrived()
	for _, purged := range s.purged {
		left -= purged
	}
	return time.Duration(float64(left) / s.rate * float64(time.Second))
}

func TestPurgingKeepsPaceOnASaturatedNode(t *testing.T) { mustPlay(t, saturatedNode) }

func saturatedNode(t *testing.T) error {
	s := &stream{rate: 5000, latency: 300 * time.Millisecond} // one page at a time would purge 1,700 a second
	if lag := s.backlog(t); lag > 2*time.Minute || s.busiest > maxPurgers {
		return fmt.Errorf("the keys of %v are left, with up to %d pages at a time", lag, s.busiest)
	}
	return nil
}

func TestPurgingRestsWhileItIsAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &stream{rate: 1000, latency: 5 * time.Millisecond}
		if lag := s.backlog(t); lag > time.Minute || s.busiest > 1 || s.worked > time.Hour/10 {
			t.Errorf("the keys of %v are left after %v of work, with up to %d pages at a time",
				lag, s.worked, s.busiest)
		}
	})
}

func TestOtherMembersScanOnlyIfReplicasKeepDiffering(t *testing.T) { mustPlay(t, differingReplicas) }

func differingReplicas(t *testing.T) error {
	cut := time.Now().Add(time.Hour)
	g, r := newGrave(&cut)
	c := ring.Configuration{Epoch: 1, Members: []ring.NodeID{"b", "a"}}
	r.o.Configuration = func(ring.Partition) ring.Configuration { return c }
	look := func(differing ...int) {
		time.Sleep(time.Minute)
		r.looks.note(0, 1, false, differing)
		r.purgeAll(t.Context())
	}
	for leaf := range 50 { // writes in flight
		look(leaf)
	}
	if b := r.Backlog(time.Minute); g.scans > 0 || b.Overdue > 0 {
		return fmt.Errorf("%d scans beside a first member that holds the same; %+v", g.scans, b)
	}
	look(7, 9)
	look(9)
	if !g.purged {
		return errors.New("the tombstone that only this member holds is not purged")
	}
	return nil
}

func TestFullMemberPurgesWithoutTheFirstOne(t *testing.T) { mustPlay(t, fullMember) }

func fullMember(t *testing.T) error {
	cut := time.Now().Add(time.Hour)
	g, r := newGrave(&cut)
	c := ring.Configuration{Epoch: 1, Members: []ring.NodeID{"b", "a"}}
	for _, full := range []bool{false, true} {
		time.Sleep(30 * time.Minute)
		r.o.Full = func() bool { return full }
		if err := r.newRound().purge(t.Context(), 0, c, false); err != nil || g.purged != full {
			return fmt.Errorf("with a full disk %v: purged %v, %v", full, g.purged, err)
		}
	}
	return nil
}

func TestNewFirstMemberScansWhatItHadLeftToTheOldOne(t *testing.T) { mustPlay(t, newFirstMember) }

func newFirstMember(t *testing.T) error {
	cut := time.Now().Add(time.Hour)
	g, r := newGrave(&cut)
	for _, first := range []ring.NodeID{"b", "a"} {
		time.Sleep(30 * time.Minute)
		c := ring.Configuration{Epoch: 1, Members: []ring.NodeID{first, "c"}}
		if err := r.newRound().purge(t.Context(), 0, c, false); err != nil || g.purged != (first == "a") {
			return fmt.Errorf("with %s first: purged %v, %v", first, g.purged, err)
		}
	}
	return nil
}

// monthly is a large partition whose records expire evenly over a month, and to which nobody writes.
type monthly struct{ quiet }

func (m *monthly) Dead(ring.Partition, []byte, time.Duration, int) (message.Dead, error) {
	const hours, bytes = 30 * 24, 1 << 30
	m.read++
	dead := message.Dead{Due: time.Second, LastDue: hours * time.Hour, Later: 100_000, Records: 100_000, Bytes: bytes}
	for hour := range time.Duration(hours) {
		dead.LaterBytes.Add(hour*time.Hour, bytes/hours)
	}
	return dead, nil
}

// daily is the same with a day.
type daily struct{ quiet }

func (d *daily) Dead(ring.Partition, []byte, time.Duration, int) (message.Dead, error) {
	const minutes, bytes = 24 * 60, 1 << 30
	d.read++
	dead := message.Dead{Due: time.Second, LastDue: 24 * time.Hour, Later: 100_000, Records: 100_000, Bytes: bytes}
	for minute := range time.Duration(minutes) {
		dead.LaterBytes.Add(minute*time.Minute, bytes/minutes)
	}
	return dead, nil
}

func TestScansFollowTheExpiryTimes(t *testing.T) { mustPlay(t, spreadExpiries) }

func spreadExpiries(t *testing.T) error {
	slow, fast := &monthly{}, &daily{}
	for _, c := range []struct {
		local       Local
		read        *int
		least, most int // in three days
	}{{slow, &slow.read, 3, 4}, {fast, &fast.read, 3 * 13, 3 * purgeShare}} {
		r := newRepairer(Options{Self: "a", Partitions: 1, Local: c.local, Logger: slog.New(slog.DiscardHandler),
			PurgeAge: func() time.Duration { return 10 * time.Minute }})
		n := purgeFor(t, r, c.read, 71*time.Hour)
		if b := r.Backlog(2 * time.Hour); n < c.least || n > c.most || b.Overdue > 0 {
			return fmt.Errorf("%T: %d scans, want %d to %d; %+v", c.local, n, c.least, c.most, b)
		}
	}
	return nil
}
