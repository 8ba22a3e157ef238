package member

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/continuous"
	"kai/node/internal/lifecycle"
	"kai/node/internal/lifecycle/drain"
	"kai/node/internal/lifecycle/recovery"
	"kai/node/internal/replication/replica"
)

// newRecoverer returns nil without a bucket.
func (m *Member) newRecoverer() *recovery.Recoverer {
	if m.bucket == nil {
		return nil
	}
	o := recovery.Options{
		Self: m.self, Name: m.cfg.Cluster, After: m.cfg.AutoRecover,
		Bucket: m.bucket.Get, Newest: m.registry(m.o).Newest, Machines: m.o.Machines,
		View: m.membership.View, Founded: m.membership.Founded, End: m.Seal.Abandon, Stopping: m.Drain.Stopping,
		Node: func() recovery.Node {
			if d := m.data.Load(); d != nil {
				return survivor{m, d}
			}
			return nil
		},
		Wall: m.clocks.Now, Logger: m.log, MemoryBytes: min(m.o.Budget.Limit/8, 128<<20),
	}
	if strings.HasPrefix(m.cfg.BackupURL, "file:") { // its polls cost nothing
		o.Poll = 5 * time.Second
	}
	return recovery.New(tuned(m, o))
}

func (m *Member) runRecoverer(ctx context.Context) error {
	if m.Recoverer == nil {
		return nil
	}
	err := m.Recoverer.Run(ctx)
	if errors.Is(err, recovery.ErrRecovered) {
		return fmt.Errorf("%w: %w", drain.ErrSuperseded, err)
	}
	return err
}

// lossAdvice says how the cluster comes back if it seems to be lost.
func (m *Member) lossAdvice() string {
	if reason := m.laterReason(); reason != "" && m.Seal.Halted() {
		return "this node " + reason
	}
	if advice := m.Recoverer.Advice(); advice != "" {
		return advice
	}
	if d := m.data.Load(); d != nil && !m.Lifecycle.Closed() && d.Topology.LostCount() > 0 {
		return lifecycle.RestartAdvice
	}
	return ""
}

// survivor implements recovery.Node.
type survivor struct {
	m *Member
	d *DataPath
}

func (s survivor) Lost() console.Recovery { return s.d.Topology.Lost() }

func (s survivor) Upload(ctx context.Context, point time.Time) (era uint32, err error) {
	m, d := s.m, s.d
	b, err := d.Archiver.Bucket(ctx)
	if err != nil {
		return 0, err
	}
	records, err := continuous.Remains{
		Self: m.self, Cluster: d.Founding.ClusterID, Partitions: d.Founding.Partitions,
		Holds: func(p ring.Partition) bool { return d.Table.Configuration(p).Has(m.self) }, Scan: m.store.Scan,
		Point: point, Log: d.Continuous, Margin: replica.MaxLead + 2*m.cfg.RequestTimeout, Wall: m.clocks.Cluster,
		ObjectBytes: int(min(continuous.ObjectBytes, m.o.Budget.DivideBackground(true).LogObject)),
	}.Upload(ctx, b.Unlimited())
	if err == nil {
		m.log.Info("uploaded this node's recent writes for the unattended recovery", "records", records)
	}
	return d.Coordinator.Era(), err
}
