package member

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"kai/node/internal/lifecycle/drain"
	"kai/node/membership"
	"kai/node/ring"
)

// ErrKeepDisk means that a stop should have hibernated and has not, so empty nodes cannot resume the cluster without an
// operator. The process must exit with a failure, which tells its supervisor to keep the disk.
var ErrKeepDisk = errors.New("the cluster has not hibernated")

var errNotOpen = errors.New("the node had not finished its start after half of KAI_DRAIN_TIMEOUT")

// reportStop returns ErrKeepDisk, and logs it, if the stop has missed a hibernation.
func (m *Member) reportStop(result drain.Result) error {
	cause := result.NotHibernated
	if result.NotAttached && m.lastOfItsCluster() {
		cause = errNotOpen
	}
	if cause == nil {
		return nil
	}
	m.log.Error("the cluster has not hibernated: keep this node's data directory, and start the node on it again",
		"error", cause)
	return fmt.Errorf("%w, so keep the data directory: %w", ErrKeepDisk, cause)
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

// joining reports whether the node has a cluster, or the bucket is about to tell it that it has.
func (m *Member) joining() bool {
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
