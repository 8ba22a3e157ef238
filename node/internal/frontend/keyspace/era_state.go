package keyspace

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/cluster"
	"kai/node/record"
)

// Every node stores the latest value of the flush register that it knows. That lets it run a delayed flush while the
// register is unavailable, and tell which eras a recovery has ruled out.

const (
	// maxSkew is how far clocks may differ; see docs/consistency.md.
	maxSkew = 10 * time.Second
	// recoveryStep is added to a sequence number by each recovery.
	recoveryStep = 1 << 32
	// stateFormat follows the register's value and a line break in the stored state.
	stateFormat = "at %d limit %d"
)

// flushState is what a node knows about flushes.
type flushState struct {
	// Cutoff is a chosen value of the register, or the one that a recovery has imposed. It is never Announced.
	record.Cutoff
	// at is when the pending flush is due by this node's clock, and never before its delay has passed.
	at time.Time
	// limit is the latest era that is known to be in effect. It counts only after a recovery.
	limit uint32
}

func recoveries(c record.Cutoff) uint64 { return c.Sequence / recoveryStep }

func sameCutoff(a, b record.Cutoff) bool { return bytes.Equal(a.Encode(), b.Encode()) }

// awaits reports whether a delayed flush is still to be run by this node, which is in era.
func (s flushState) awaits(era uint32) bool { return s.Delay > 0 && s.Next > era }

func (s flushState) encode() []byte {
	return fmt.Appendf(append(s.Cutoff.Encode(), '\n'), stateFormat, s.at.UnixMicro(), s.limit)
}

// flushTracker holds a node's flushState.
type flushTracker struct {
	// trusted is the time, in Unix nanoseconds, until which requests may rely on the state.
	trusted atomic.Int64
	// wakeRegister and wakePeers interrupt the pauses of watchRegister and watchPeers.
	wakeRegister, wakePeers chan struct{}

	mu        sync.Mutex
	state     flushState
	confirmed time.Time // when the latest exchange with a quorum began
	lastDue   time.Time // of the latest delayed flush, also after it has run
}

func (t *flushTracker) get() flushState {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.state
}

// FlushDue returns the due time of the latest delayed flush that this process has known, or the zero time.
func (k *Keyspace) FlushDue() time.Time {
	k.flushes.mu.Lock()
	defer k.flushes.mu.Unlock()
	return k.flushes.lastDue
}

func (t *flushTracker) wake() {
	for _, wake := range []chan struct{}{t.wakeRegister, t.wakePeers} {
		select {
		case wake <- struct{}{}:
		default:
		}
	}
}

// loadState restores the state that an earlier process, or the load of a hibernation's snapshot, has stored.
func (k *Keyspace) loadState(c *Cluster) {
	stored, err := c.Meta.Meta(cluster.FlushMeta)
	if err != nil {
		k.opts.Logger.Warn("cannot read the state of flush_all; other nodes will supply it", "error", err)
	}
	value, own, _ := bytes.Cut(stored, []byte{'\n'})
	s := flushState{Cutoff: record.ParseCutoff(value)}
	var at int64
	if _, err := fmt.Sscanf(string(own), stateFormat, &at, &s.limit); err == nil {
		s.at = time.UnixMicro(at)
	} else if len(stored) == 16 { // release d30f2ac stores the due time and the deadline
		read := func(b []byte) time.Time { return time.UnixMicro(int64(binary.BigEndian.Uint64(b))) }
		s.Delay, s.Due, s.at = time.Nanosecond, read(stored), read(stored[8:])
	} else if s.Delay > 0 { // inherited: no node has measured the delay across the hibernation
		if s.at = s.Due; s.Sequence == 0 {
			s.Next, s.Sequence = record.EraAfter(s.Due.Add(cutoffMargin)), 1
		}
	}
	k.update(c, func(state *flushState) { *state = s })
}

// update changes the state, puts it into effect, and stores it in the background if it differs.
func (k *Keyspace) update(c *Cluster, change func(*flushState)) {
	t := &k.flushes
	t.mu.Lock()
	defer t.mu.Unlock()
	old := t.state
	change(&t.state)
	s := &t.state
	if s.Delay > 0 {
		t.lastDue = s.Due
	}
	if recoveries(s.Cutoff) > 0 {
		s.limit = max(s.limit, s.Era)
		c.LimitEra(s.limit)
	}
	c.Eras.EnterEra(s.Era)
	trusted := int64(math.MaxInt64)
	if s.Sequence > 0 || k.opts.FlushAll {
		// A flush that the exchange has missed was acknowledged after it began, and its delay is at least a tick.
		until := t.confirmed.Add(k.opts.Tick)
		if s.awaits(c.era()) && s.at.Before(until) {
			until = s.at
		}
		if trusted = 0; !t.confirmed.IsZero() {
			trusted = until.UnixNano()
		}
	}
	t.trusted.Store(trusted)
	if *s != old {
		k.storeState(c, func(error) {}) // a node that loses it learns it again from the others
		t.wake()
	}
}

// storeState writes the state to the disk, and calls done, which must not block. k.flushes.mu is held.
func (k *Keyspace) storeState(c *Cluster, done func(error)) {
	c.Meta.PutMeta(cluster.FlushMeta, k.flushes.state.encode(), cluster.CommitFunc(done))
}

// merge takes cutoff unless s is newer. at is this node's deadline for its pending flush. Values without a sequence
// number are read from the register, so the latest read counts.
func (s *flushState) merge(cutoff record.Cutoff, at time.Time) {
	if cutoff.Sequence < s.Sequence {
		return
	}
	if recoveries(cutoff) > recoveries(s.Cutoff) {
		s.limit = 0
	}
	switch {
	case cutoff.Delay == 0:
		s.at = time.Time{}
	case !cutoff.Due.Equal(s.Due) || at.Before(s.at):
		s.at = at.Round(0)
	}
	s.Cutoff = cutoff
	s.Announced = false
}

// enter puts an era into effect that this node has started, or that a node with the same recoveries is in.
func (s *flushState) enter(c *Cluster, era uint32) {
	if recoveries(s.Cutoff) > 0 && era > s.limit {
		s.limit = era
		c.LimitEra(era)
	}
	c.Eras.EnterEra(era)
}

// flushClock returns the time by which delayed flushes are measured. Unless it is checked, it may be wrong by hours and
// then step, so it must neither set a deadline nor meet one.
func (k *Keyspace) flushClock() (now time.Time, checked bool) {
	checked = k.opts.WallChecked() // first, because the clock steps when it is checked
	return k.opts.Wall(), checked
}

// deadline returns when cutoff is due by this node's clock, if that much time is left. It is never too early.
func (k *Keyspace) deadline(cutoff record.Cutoff, left time.Duration) time.Time {
	if now, checked := k.flushClock(); checked {
		return now.Add(left)
	}
	return cutoff.Due.Add(maxSkew)
}

// adopt takes a chosen value of the register. Only the node that received a delayed flush can trust its due time. The
// others count the delay from now, which is never too early, until that node tells them how much of it is left.
func (k *Keyspace) adopt(c *Cluster, cutoff record.Cutoff) (s flushState) {
	at := k.deadline(cutoff, cutoff.Delay+k.opts.Tick)
	if latest := cutoff.Due.Add(maxSkew); latest.Before(at) {
		at = latest
	}
	k.update(c, func(state *flushState) {
		state.merge(cutoff, at)
		s = *state
	})
	return s
}
