package lifecycle

import "time"

// A slow node is ready for slowPause after it first becomes ready, and again after each slowPeriod of being unready.
// Rollouts and disruption budgets wait for every node to be ready, so it would otherwise block them for good.
const slowPause, slowPeriod = 30 * time.Second, 10 * time.Minute

const slowReason = "this node is slow, and clients do better on the other nodes; check its CPU, memory and network"

// shedsClients reports whether the node is unready because it is slow and its own clients suffer.
func (m *Machine) shedsClients(s *Status, c *Cluster) bool {
	firstReady := m.firstReady.Load()
	if firstReady == nil || !s.Joined || c.Suffering == nil {
		return false
	}
	since, suffering := c.Suffering()
	elapsed := min(time.Since(since), time.Since(*firstReady)-slowPause)
	return suffering && elapsed >= 0 && elapsed%(slowPeriod+slowPause) < slowPeriod
}
