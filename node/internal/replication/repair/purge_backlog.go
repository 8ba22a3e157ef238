package repair

import (
	"sync"
	"time"

	"kai/node/internal/base/ring"
)

// Obstacle is the reason why a partition's dead records have not been purged. Nodes exchange these values.
type Obstacle string

const (
	// NoSnapshot means that the purge age is negative.
	NoSnapshot Obstacle = "no_snapshot"
	// OldSnapshot means that the records died after the horizon.
	OldSnapshot Obstacle = "old_snapshot"
	// MemberAway means that a member of the partition does not answer.
	MemberAway Obstacle = "member_away"
	// Moving means that the partition is being moved.
	Moving Obstacle = "moving"
	// Unconfirmed means that a member holds another state, or received this one after the newest snapshot.
	Unconfirmed Obstacle = "unconfirmed"
	// Failing means that a scan or a message has failed.
	Failing Obstacle = "failing"
	// Slow means that the records are due, and wait for their turn.
	Slow Obstacle = "slow"
)

// waiting describes the dead records of one partition.
type waiting struct {
	since    time.Time // about when the oldest one may have died, but not before this run; zero: there is none
	obstacle Obstacle
	// rests is the time before which too few of them are due to be worth a scan.
	rests time.Time
}

// backlog is the purger's view of each partition, for other goroutines.
type backlog struct {
	mu    sync.Mutex
	parts []waiting
}

func (b *backlog) publish(p ring.Partition, st *purgeState) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.parts[p] = st.waiting
}

// skipPurge records why a round cannot try to purge p.
func (r *Repairer) skipPurge(p ring.Partition, why Obstacle) {
	st := &r.purges[p]
	st.observe(r.o.Local.Mortals(p), r.o.Local.MortalBytes(p))
	st.obstacle = why
	r.backlog.publish(p, st)
}

// endPurging forgets the state of a partition that this node does not hold.
func (r *Repairer) endPurging(p ring.Partition) {
	st := &r.purges[p]
	*st = purgeState{running: true, mortals: st.mortals}
	r.backlog.publish(p, st)
}

// Backlog says how far purging is behind on one node.
type Backlog struct {
	// Lag is the longest time for which a tombstone or an expired value may have been waiting. Until a partition has
	// been scanned, a value with an expiry counts from its write.
	Lag time.Duration
	// Overdue counts the partitions that have waited too long, and Obstacle is what holds back most of them.
	Overdue  int
	Obstacle Obstacle
}

// Backlog returns the state of purging. A partition is overdue if its lag exceeds the allowance, and so does the
// time since its rest.
func (r *Repairer) Backlog(allowance time.Duration) (b Backlog) {
	r.backlog.mu.Lock()
	defer r.backlog.mu.Unlock()
	now, counts := time.Now(), map[Obstacle]int{}
	for _, w := range r.backlog.parts {
		if w.since.IsZero() {
			continue
		}
		lag := now.Sub(w.since)
		if b.Lag = max(b.Lag, lag); min(lag, now.Sub(w.rests)) <= allowance {
			continue
		}
		b.Overdue++
		if counts[w.obstacle]++; counts[w.obstacle] > counts[b.Obstacle] {
			b.Obstacle = w.obstacle
		}
	}
	return b
}
