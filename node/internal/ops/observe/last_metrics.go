package observe

import (
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// finalGatherer keeps its last result once the components that it reads are closed.
type finalGatherer struct {
	live prometheus.Gatherer

	mu     sync.Mutex
	frozen bool
	last   []*dto.MetricFamily
	err    error
}

// Gather implements prometheus.Gatherer.
func (g *finalGatherer) Gather() ([]*dto.MetricFamily, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.frozen {
		return g.last, g.err
	}
	return g.live.Gather()
}

// Freeze takes the metrics that Gatherer returns from now on. It must precede the closing of the store.
func (m *Metrics) Freeze() {
	g := &m.exported
	g.mu.Lock()
	defer g.mu.Unlock()
	g.last, g.err = g.live.Gather()
	g.frozen = true
}
