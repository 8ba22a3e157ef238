package observe

import (
	"context"
	"log/slog"
	"time"

	"kai/node/internal/base/beat"
)

// failures counts the requests that this node could not serve since it started.
type failures struct{ unavailable, unknown, clockRejects, rejected uint64 }

func (m *Metrics) failures() (f failures) {
	if c := m.cluster.Load(); c != nil {
		f.clockRejects = c.Replica.ClockRejects.Load()
	}
	m.o.Clients.Counters(func(name string, v uint64) {
		switch name {
		case "kai_unavailable":
			f.unavailable = v
		case "kai_outcome_unknown":
			f.unknown = v
		case "rejected_connections":
			f.rejected = v
		}
	})
	return f
}

// LogFailures summarizes each minute's failures until ctx ends, for operators who have only the log.
func (m *Metrics) LogFailures(ctx context.Context) error {
	for before := m.failures(); beat.Sleep(ctx, time.Minute); {
		now := m.failures()
		now.logSince(before, m.o.Logger)
		before = now
	}
	return nil
}

func (f failures) logSince(before failures, log *slog.Logger) {
	if f.unavailable > before.unavailable || f.unknown > before.unknown {
		log.Warn("commands failed in the last minute; see kai trace failed",
			"not_applied", f.unavailable-before.unavailable, "outcome_unknown", f.unknown-before.unknown)
	}
	if f.clockRejects > before.clockRejects {
		log.Warn("proposals far ahead of this node's clock were refused in the last minute; synchronize the clocks",
			"refused", f.clockRejects-before.clockRejects)
	}
	if f.rejected > before.rejected {
		log.Warn("connections were rejected in the last minute; raise KAI_MAX_CONNECTIONS or open fewer",
			"turned_away", f.rejected-before.rejected)
	}
}
