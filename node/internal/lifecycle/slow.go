package lifecycle

import "time"

// A slow node is ready for slowPause after it first becomes ready, and at the start of each slowPeriod of the wall
// clock. Rollouts and disruption budgets wait for all nodes to be ready at once, so it would otherwise block them.
const slowPause, slowPeriod = 30 * time.Second, 10 * time.Minute

// SlowReason is among Status.Reasons while the node is unready because it is slow. Other nodes compare it.
const SlowReason = "this node is slow, and clients do better on the other nodes; check its CPU, memory and network"

// shedsClients reports whether the node is unready because it is slow and its own clients suffer.
func (m *Machine) shedsClients(s *Status, c *Cluster) bool {
	firstReady, now := m.firstReady.Load(), time.Now()
	if firstReady == nil || !s.Joined || c.Suffering == nil {
		return false
	}
	return now.Sub(*firstReady) >= slowPause && now.Sub(now.Truncate(slowPeriod)) >= slowPause && c.Suffering()
}
