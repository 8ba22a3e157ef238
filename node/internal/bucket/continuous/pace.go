package continuous

import (
	"time"

	"kai/node/internal/cluster/placement"
)

// A pacer counts bytes, but the cost of a scan follows its records.
const (
	// recordCost is what Options.GiveWay is told for each record that a scan examines.
	recordCost = 64
	// These rates are in records a second. The highest is more than a node can do.
	leastScanRate, mostScanRate = 1 << 16, 1 << 26
)

// NewPacer returns a pacer for Options.GiveWay, which the caller runs. See placement.PacerOptions.
func NewPacer(budget time.Duration, latency func() (time.Duration, bool)) *placement.Pacer {
	return placement.NewPacer(placement.PacerOptions{
		Least: leastScanRate * recordCost, Most: mostScanRate * recordCost, Budget: budget, Latency: latency,
	})
}
