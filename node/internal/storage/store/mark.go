package store

import "time"

// idleMarker follows the last batch of a burst with one of its own. Replay can tell damage from a torn write only by
// the mark of a later batch. It belongs to the committer.
type idleMarker struct {
	s      *Store
	due    <-chan time.Time // nil while there is nothing to mark
	puts   int64            // entries committed when due was set
	marked int64            // entries committed that need no further mark
}

const idleMarkName = "store/mark"

// committed is called after the committer has written what was staged.
func (m *idleMarker) committed() {
	if m.due != nil || m.s.opts.MarkAfter == 0 || m.s.opts.Interval {
		return
	}
	if m.puts = m.s.counts.puts.Load(); m.puts > m.marked {
		m.due = time.After(m.s.opts.MarkAfter)
	}
}

// expired stages the marker's entry, or waits again if there were writes meanwhile.
func (m *idleMarker) expired() {
	if m.due = nil; m.s.counts.puts.Load() != m.puts {
		m.committed()
		return
	}
	m.marked = m.puts + 1
	m.s.PutMeta(idleMarkName, nil, m)
}

// Committed implements Completion. After a refusal, the next write must not pass for the marker's entry.
func (m *idleMarker) Committed(err error) {
	if err != nil {
		m.marked = m.puts
	}
}
