package member

import "kai/node/internal/cluster/slow"

func (m *Member) wireSlow(d *DataPath) {
	d.Slow = slow.New(slow.Options{
		Self: m.self, View: m.membership.View, Pace: d.Pace, Queries: m.Queries, Announce: m.membership.SetSlow,
		Clients: m.clientTotals, ShortestTrip: m.Mesh.ShortestTrip, Logger: m.log,
	})
	d.add("slow nodes", d.Slow.Run)
}

// clientTotals returns the number of client requests so far, and the sum of their latencies.
func (m *Member) clientTotals() (requests uint64, seconds float64) {
	m.Clients.Latencies(func(_, _ string, buckets []uint64, sum float64) {
		for _, n := range buckets {
			requests += n
		}
		seconds += sum
	})
	return requests, seconds
}
