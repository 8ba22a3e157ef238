package slow

import "time"

// decay is the weight that a meter's past keeps with each sample. It halves in about three seconds.
const decay = 15.0 / 16

// meter derives the recent mean latency of client requests from their totals. The zero meter has no baseline yet.
type meter struct {
	started           bool
	totalRequests     uint64
	totalSeconds      float64
	requests, seconds float64 // recent
}

func (m *meter) update(requests uint64, seconds float64) {
	if m.started {
		m.requests = m.requests*decay + float64(requests-m.totalRequests)
		m.seconds = m.seconds*decay + seconds - m.totalSeconds
	}
	m.started, m.totalRequests, m.totalSeconds = true, requests, seconds
}

// mean is 0 without recent requests.
func (m *meter) mean() time.Duration {
	if m.requests < 1 {
		return 0
	}
	return time.Duration(m.seconds / m.requests * float64(time.Second))
}
