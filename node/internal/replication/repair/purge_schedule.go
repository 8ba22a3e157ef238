package repair

import (
	"time"

	"kai/node/internal/wire/due"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

const (
	// A partition of purgeLarge bytes rests if less than one in purgeShare of its records was dead. The rest ends when
	// that share of its bytes is due, when that share of its records or bytes has been written, or after purgeRest.
	// Where all records expire, something is always due, and a node would otherwise scan them every few minutes.
	purgeRest  = 24 * time.Hour
	purgeLarge = 1 << 20
	purgeShare = 16
	// purgeRetry is the first wait after records were left. It grows fourfold each time, up to the purge age.
	purgeRetry = 30 * time.Second
)

// purgeState decides when a partition is scanned for dead records.
//
// Records may be purged once they died before the horizon, which is now minus the purge age. With a bucket, the horizon
// stands still at the newest snapshot and jumps with the next one. Scans are therefore due at a horizon, not at a time.
type purgeState struct {
	running bool      // Local.Mortals has been read with the sums known, so it changes only with writes
	mortals uint32    // Local.Mortals when it was last read
	fresh   bool      // it had changed then; the records may still be on their way to the disk
	due     time.Time // the horizon at which the next scan is worthwhile; zero: none

	// enough is the value of Local.Mortals that ends a rest, and enoughBytes that of MortalBytes.
	enough             uint32
	bytes, enoughBytes int64
	// delegated says that a scan was due, and was left to the first member.
	delegated bool

	// Records that the last scan left are tried again at retry, whatever the horizon.
	retry   time.Time
	backoff time.Duration
	left    record.Ballot // the lowest among them

	waiting
}

// longAgo is before every horizon.
var longAgo = time.Unix(0, 0)

// earliest returns the earlier of two times, of which a zero one does not count.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// observe takes note of the partition's Local.Mortals. What an earlier run has left is due at once, or a node that is
// never up for long would never purge.
func (st *purgeState) observe(mortals uint32, bytes int64) {
	st.bytes = bytes
	if st.fresh = mortals != st.mortals; !st.fresh {
		return
	}
	now := time.Now()
	st.mortals, st.due, st.since = mortals, earliest(st.due, now), earliest(st.since, now)
	switch {
	case !st.running:
		st.due = longAgo
	case now.Before(st.rests) && (int32(mortals-st.enough) >= 0 || bytes >= st.enoughBytes):
		st.rests, st.due = now, now // a scan is worthwhile once these records are old enough
	}
}

// delegate stands in for a scan on a member that holds the same records as the first one, which purges for both.
func (st *purgeState) delegate() {
	*st = purgeState{running: true, mortals: st.mortals, delegated: true}
}

// takeBack makes the scans that were delegated due.
func (st *purgeState) takeBack() {
	if st.delegated {
		st.delegated, st.due = false, longAgo
	}
}

// ready reports whether to scan now. An urgent scan ends a rest.
func (st *purgeState) ready(age time.Duration, urgent bool) bool {
	now := time.Now()
	reached := !st.due.IsZero() && !now.Add(-age).Before(st.due)
	if st.retry.IsZero() {
		st.obstacle = Slow
		if !reached {
			st.obstacle = OldSnapshot
		}
	}
	return (reached || !st.retry.IsZero() && !now.Before(st.retry)) && (urgent || !now.Before(st.rests))
}

// postpone schedules another attempt: after a wait, or with the next snapshot if that comes first.
func (st *purgeState) postpone(age time.Duration, why Obstacle) {
	now := time.Now()
	st.backoff = min(max(4*st.backoff, purgeRetry), age)
	st.retry, st.due, st.obstacle = now.Add(st.backoff), now, why
}

// sweep is the result of one scan of a partition.
type sweep struct {
	horizon        time.Time // when it began
	records, found int
	bytes          int64
	foundBytes     int64
	next           time.Time     // the earliest death after the horizon; zero: none
	later          int           // records that die after the horizon
	lastDue        time.Duration // until they are all due
	laterBytes     due.Histogram
	incomplete     bool          // some member still holds a record that was found
	left           record.Ballot // the lowest that was not confirmed
}

// add accounts for a page that was listed at a horizon.
func (s *sweep) add(dead message.Dead, horizon time.Time) {
	s.records, s.found, s.bytes = s.records+dead.Records, s.found+dead.Count, s.bytes+dead.Bytes
	s.foundBytes += dead.DueBytes
	s.later, s.lastDue = s.later+dead.Later, max(s.lastDue, dead.LastDue)
	s.laterBytes.Merge(&dead.LaterBytes)
	if dead.Due >= 0 {
		s.next = earliest(s.next, horizon.Add(dead.Due))
	}
}

func (s *sweep) leave(b record.Ballot) {
	if s.incomplete = true; s.left.IsZero() || b.Less(s.left) {
		s.left = b
	}
}

// swept schedules the scan after s.
func (st *purgeState) swept(s sweep, age time.Duration, full bool) {
	now, next := time.Now(), s.next
	if st.fresh {
		next = earliest(next, now)
	}
	if s.incomplete {
		st.postpone(age, Unconfirmed)
		if s.left.IsZero() || st.left.Less(s.left) && !st.left.IsZero() { // otherwise the same record is stuck
			st.since = s.horizon
		}
	} else {
		st.retry, st.backoff, st.due, st.since = time.Time{}, 0, time.Time{}, next
	}
	st.left = s.left
	if batch := s.horizon.Add(age / 4); !next.IsZero() && next.Before(batch) { // not for each record that falls due
		next = batch
	}
	st.due = earliest(st.due, next)
	if st.rests = (time.Time{}); s.bytes >= purgeLarge && s.found < s.records/purgeShare && !full {
		rest := purgeRest
		if s.later > s.records/purgeShare { // a scan is worthwhile once these are due
			rest = min(rest, s.lastDue)
		}
		wanted := s.bytes / purgeShare
		if s.incomplete { // what was found may still be there, and is due
			wanted -= s.foundBytes
		}
		if wait, ok := s.laterBytes.Until(wanted); ok {
			rest = min(rest, wait)
		}
		st.rests, st.enough = now.Add(rest), st.mortals+uint32(s.records/purgeShare)
		st.enoughBytes = st.bytes + s.bytes/purgeShare
	}
}
