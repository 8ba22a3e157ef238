package lifecycle

import (
	"context"
	"strings"

	"kai/node/console"
)

// Settled is the verdict on whether a group may now take another node away. Unlike readiness, it is about the whole
// cluster, and asks every node. Concurrent callers share one round of questions, which has its own timeout.
func (m *Machine) Settled(ctx context.Context) console.Settlement {
	if s := m.Status(); !s.Ready {
		return console.Settlement{Reason: m.whyUnready(s), Message: strings.Join(s.Reasons, "; ")}
	}
	verdict, _, _ := m.settling.Do("", func() (any, error) {
		reason, message := m.cluster.Load().Unsettled(context.WithoutCancel(ctx))
		return console.Settlement{Settled: reason == "", Reason: reason, Message: message}, nil
	})
	return verdict.(console.Settlement)
}

// whyUnready tells the waits that end by themselves, possibly after hours, from those that may need an operator.
func (m *Machine) whyUnready(s Status) string {
	switch {
	case s.Stop != "" || s.DiskFailure != nil:
	case s.Refusal != "", m.o.ShutOut != nil && m.o.ShutOut():
		return console.UnsettledCannotJoin
	case m.o.Recovering != nil && m.o.Recovering():
		return console.UnsettledRecovering
	case !s.Open && s.Progress != "" && !s.loadFails():
		return console.UnsettledLoading
	case s.Open && m.cluster.Load().Topology.Receiving():
		return console.UnsettledReceiving
	}
	return console.UnsettledNotReady
}
