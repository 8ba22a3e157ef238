package member

import (
	"cmp"
	"context"
	"strings"

	"kai/node/internal/cluster/topology"
	"kai/node/internal/lifecycle"
)

// newLifecycle precedes the other components, which report to it. Tests observe its transitions by tuning OnTransition.
func (m *Member) newLifecycle() *lifecycle.Machine {
	return lifecycle.New(tuned(m, lifecycle.Options{
		PeerAddr: m.cfg.PeerAddr(), Expect: m.cfg.BootstrapExpect, Membership: m.o.Membership, Store: m.o.Store,
		Links: m.Mesh.Status, LossAdvice: m.lossAdvice, OnReady: m.o.Ready, Logger: m.log,
		Blocked:    func() bool { return m.membership.Blocked() || m.Drain.Blocked() },
		ShutOut:    func() bool { return m.membership.ShutOut() },
		Recovering: func() bool { return m.Recoverer.Recovering() },
	}))
}

func (m *Member) attachLifecycle(d *DataPath) {
	gate := &topology.Gate{
		Topology: d.Topology, Queries: m.Queries, Room: m.room, HandsOver: m.cfg.DrainTimeout > 0,
		Hooked: strings.Contains(m.cfg.Discovery, "aws:"),
	}
	gate.AnswerQueries()
	m.Lifecycle.Attach(lifecycle.Cluster{
		Partitions: d.Founding.Partitions, Topology: d.Topology, Voting: m.votes(d), ClockProblem: m.Time.Problem,
		Unreachable: d.Coordinator.Unreachable, Suffering: d.Slow.Suffering, NoBucket: m.bucket == nil,
		AwaitsBucket: m.awaitsBucket,
		Unloaded:     func() string { return cmp.Or(d.Quarantine.Reason(), d.Background.Reason(), d.damageReason()) },
		Unsettled: func(ctx context.Context) (string, string) {
			if reason, message := gate.Unplaced(ctx, m.Drain.Unfit(ctx)); reason != "" {
				return reason, message
			}
			if reason, message := m.unsettledByBucket(ctx); reason != "" {
				return reason, message
			}
			if reason, message := gate.Overcommitted(ctx); reason != "" {
				return reason, message
			}
			return gate.ShortOfSpace()
		},
	})
	d.add("first quorums", func(ctx context.Context) error {
		m.Lifecycle.AwaitQuorums(ctx, m.clocks.Checked, m.servingPartitions)
		return nil
	})
	d.add("supply", func(ctx context.Context) error {
		d.Topology.AwaitReplicas(ctx, m.Lifecycle.ReadyBefore(), m.Drain.Census)
		return nil
	})
}

// servingPartitions counts the partitions for which a request to this node would succeed. If values can expire, none
// does before a majority has confirmed the node's clock.
func (m *Member) servingPartitions(ctx context.Context) int {
	if n := m.Drain.Serving(ctx); !m.cfg.Expiration || m.clocks.Checked() {
		return n
	}
	return 0
}

// reportingMembership reports a drain to the lifecycle, whichever component announces it.
type reportingMembership struct {
	Membership
	life *lifecycle.Machine
}

func (r reportingMembership) SetDraining(on bool) {
	r.Membership.SetDraining(on)
	r.life.SetDraining(on)
}
