package admission

import (
	"sync"

	"kai/node/record"
)

const (
	// freeBytes of values may be held by each connection without a reservation. An idle connection keeps less.
	freeBytes = 64 << 10
	// sessionBytes bounds the values of one group of gets, unless it has only one.
	sessionBytes = 4 << 20
)

// meter implements quorum.Meter for one session. Outside the inner Execute, its fields belong to the session.
type meter struct {
	replies *window

	mu       sync.Mutex
	held     int64 // bytes of large values
	reserved int64 // of replies
	force    bool  // nothing may be refused
	refused  bool
}

// Charge implements quorum.Meter.
func (m *meter) Charge(bytes int) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	total := m.held + int64(bytes)
	more := max(total-freeBytes-m.reserved, 0)
	if !m.force && m.held > 0 && total > sessionBytes || more > 0 && !m.replies.tryAcquire(more, m.force) {
		m.refused = true
		return false
	}
	m.held, m.reserved = total, m.reserved+more
	return true
}

// settle reduces the reservation to the values among results. It returns their mean size, or 0 if none was large.
func (m *meter) settle(results []record.Result) int64 {
	if m.held == 0 && m.reserved == 0 {
		return 0
	}
	var bytes, values int64
	for i := range results {
		if n := len(results[i].Value); n > 0 {
			bytes, values = bytes+int64(n), values+1
		}
	}
	m.keep(min(bytes, m.held))
	return bytes / max(values, 1)
}

// keep returns what is reserved beyond the needs of that many bytes.
func (m *meter) keep(bytes int64) {
	m.held = bytes
	if excess := m.reserved - max(bytes-freeBytes, 0); excess > 0 {
		m.reserved -= excess
		m.replies.release(excess)
	}
}
