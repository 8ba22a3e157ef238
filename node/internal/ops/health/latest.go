package health

import (
	"time"

	"kai/node/console"
)

// Observation is the result of one of an observer's surveys.
type Observation struct {
	console.Health
	// Nodes are those that the observer knew at the time.
	Nodes []console.Node

	made time.Time
}

// Latest returns this node's last assessment in the background, and waits for nothing. It returns nil unless the node
// is an observer, and also once it has missed two surveys. Callers must not modify the result.
func (m *Monitor) Latest() *Observation {
	o := m.latest.Load()
	if o == nil || time.Since(o.made) > 3*(observeInterval+lifetime(len(o.Nodes))+queryTimeout) {
		return nil
	}
	return o
}
