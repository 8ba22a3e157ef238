package member

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/cluster/membership"
	"kai/node/internal/lifecycle/drain"
)

// ErrKeepDisk means that the cluster needs this node's disk, although the platform is about to delete it: the stop
// should have hibernated, or a group is terminating the instance. The process must exit with a failure, which tells its
// supervisor to keep the disk and start the node again.
var ErrKeepDisk = errors.New("keep the data directory")

var (
	errNotOpen     = errors.New("the node had not finished its start")
	errInterrupted = errors.New("a part of the node has ended before the stop could check the other replicas")
)

// Released reports, after Run, whether the stop has proven that the cluster can do without this node's disk. Nothing
// else permits the completion of a termination hook.
func (m *Member) Released() bool { return m.released.Load() }

// release gives the verdict on the disk. It sets Released, logs the verdict, and returns ErrKeepDisk if the exit code
// must show it. A stop that has proven nothing, such as the zero Result, keeps a disk that may hold writes.
func (m *Member) release(r drain.Result) error {
	switch {
	case r.Proof != "" || r.Needed != nil:
	case r.NotAttached && m.lastOfItsCluster():
		r.Needed, r.MustHibernate = errNotOpen, true
	case m.data.Load() != nil:
		r.Needed = errInterrupted
	case m.mayHoldWrites() || m.cfg.Hibernate && m.lastOfItsCluster():
		r.Needed = errNotOpen
	default:
		r.Proof = "the node holds no acknowledged write"
	}
	m.released.Store(r.Needed == nil)
	switch {
	case r.Needed == nil:
		m.log.Info("the cluster can do without this node's disk", "released", true, "reason", r.Proof)
		return nil
	case r.MustHibernate || m.cfg.Hibernate && m.Seal.Halted():
		m.log.Error("the cluster has not hibernated: keep this node's data directory, and start the node on it again",
			"released", false, "error", r.Needed)
		return fmt.Errorf("the cluster has not hibernated, so %w: %w", ErrKeepDisk, r.Needed)
	case m.Drain.Hooked():
		m.log.Error("the termination hook stays open: keep this node's data directory, and start the node on it again",
			"released", false, "error", r.Needed)
		return fmt.Errorf("the instance is not released, so %w: %w", ErrKeepDisk, r.Needed)
	}
	m.log.Info("the cluster may still need this node's disk", "released", false, "reason", r.Needed.Error())
	return nil
}

// mayHoldWrites reports, for a node whose data path has not opened, whether an earlier run may have acknowledged writes
// that are on its disk.
func (m *Member) mayHoldWrites() bool {
	_, registered := m.registered()
	table := m.table.Load()
	return registered && m.o.Identity.Boot > 1 && (table == nil || cluster.Held(table, m.self) > 0)
}

// lastOfItsCluster reports, for a node whose data path has not opened, whether the bucket may list its cluster and no
// other node is left to hibernate it. Such a node cannot survey its peers, so gossip must do.
func (m *Member) lastOfItsCluster() bool {
	_, founded := m.membership.Founded()
	loaded := func(n ring.NodeInfo) bool { return n.Alive && n.Slot >= 0 }
	nodes := m.membership.View().Nodes
	switch {
	case !founded:
		return m.claiming.Load()
	case m.Seal.Ended():
		return false
	case m.membership.Provisional() && (m.unregistered.Load() || !slices.ContainsFunc(nodes, loaded)):
		return false // the hibernation from which it resumes is intact
	}
	return !slices.ContainsFunc(nodes, func(n ring.NodeInfo) bool { return n.ID != m.self && loaded(n) && !n.Draining })
}

// joining reports whether the node has a cluster, or the bucket is about to tell it that it has. A start that waits
// for an operator does not count.
func (m *Member) joining() bool {
	if m.Lifecycle.Facts().Refusal != "" || m.unconfirmed.Load() || m.later.Heard() != nil {
		return false
	}
	_, founded := m.membership.Founded()
	return founded || m.claiming.Load()
}

// WatchFounding wraps membership's store, so that a stop knows whether the bucket may list a cluster of which the node
// has yet to hear. That cluster must hibernate like any other, or empty nodes would wait for it.
func (m *Member) WatchFounding(store membership.FoundingStore) membership.FoundingStore {
	return watchedFounding{store, m}
}

type watchedFounding struct {
	store membership.FoundingStore
	m     *Member
}

func (w watchedFounding) Load() (membership.FoundingState, error) {
	state, err := w.store.Load()
	w.m.claiming.Store(MayBeRegistered(state))
	return state, err
}

// Save ends a stopping node instead of letting it register a new cluster. The flag is set before Stopping is read, and
// a stop reads it after it has begun, so at least one of the two sees the other.
func (w watchedFounding) Save(state membership.FoundingState) error {
	before := w.m.claiming.Swap(MayBeRegistered(state))
	if v := state.Vote; !before && v != nil && v.Claiming && w.m.cfg.Hibernate && w.m.Drain.Stopping() {
		w.m.claiming.Store(false)
		return fmt.Errorf("the node is stopping: %w", context.Canceled)
	}
	return w.store.Save(state)
}

// MayBeRegistered reports whether the bucket may list the cluster of a node with this state.
func MayBeRegistered(state membership.FoundingState) bool {
	return state.Founded != nil || state.Vote != nil && state.Vote.Claiming
}
