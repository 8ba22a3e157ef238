// Package upgrade keeps the cluster version, which decides what formats and operations the nodes may use.
package upgrade

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
)

// Version is a set of formats and operations. Each includes the earlier ones; docs/upgrading.md lists them.
type Version uint8

const (
	// Oldest is the lowest version at which this build runs: that of release 0.7.0.
	Oldest Version = 6
	// Latest is the highest version that this build supports.
	Latest Version = 6
)

const (
	// metaName holds one byte, the version minus one.
	metaName     = "upgraded"
	pollInterval = 100 * time.Millisecond
	// restInterval replaces pollInterval while the version is the highest supported one and the view does not change.
	restInterval = time.Second
)

// Tracker follows the cluster version. It is at Oldest until Watch is called.
//
// The version rises to the highest one that all nodes support and no node's hold forbids. It falls only while a node
// of an earlier release is present, and never below Oldest. A hold never lowers it.
type Tracker struct {
	state atomic.Pointer[State]
}

// State is the cluster version as one node sees it.
type State struct {
	Version Version
	// Held lists the nodes whose hold keeps Version from rising. Waiting lists those that do not support a higher
	// version, or whose release is unknown.
	Held, Waiting []ring.NodeID
}

// State returns the current state. The caller must not change its slices.
func (t *Tracker) State() State {
	if s := t.state.Load(); s != nil {
		return *s
	}
	return State{Version: Oldest}
}

// Reached returns a function that reports whether the cluster version is v or later.
func (t *Tracker) Reached(v Version) func() bool {
	return func() bool { return t.State().Version >= v }
}

// Membership is the gossip layer.
type Membership interface {
	View() *ring.View
	// Changed returns a channel that is closed at the next change of the view.
	Changed() <-chan struct{}
	SetClusterVersion(uint8)
}

// Options are the parts of a bootstrapped node that a Tracker watches.
type Options struct {
	// Supports is the highest version of this node's build.
	Supports Version
	// Hold is the version beyond which this node does not let the cluster rise, or 0.
	Hold       Version
	Table      cluster.Table
	Membership Membership
	Meta       cluster.Meta
	Logger     *slog.Logger
	// Poll is the pause between two decisions. The default is 100 ms.
	Poll time.Duration
}

// Watch sets the version from the disk and the current view, and returns the task that keeps it current.
func (t *Tracker) Watch(o Options) (run func(context.Context) error, err error) {
	stored, err := o.Meta.Meta(metaName)
	if err != nil {
		return nil, fmt.Errorf("reading the cluster version: %w", err)
	}
	w := &watcher{Options: o, tracker: t}
	if len(stored) == 1 {
		w.stored = min(Version(stored[0]), o.Supports-1) + 1
	}
	w.set(w.decide(w.stored))
	return w.run, nil
}

type watcher struct {
	Options
	tracker *Tracker
	stored  Version
}

func (w *watcher) run(ctx context.Context) error {
	for ctx.Err() == nil {
		changed := w.Membership.Changed()
		w.set(w.decide(w.tracker.State().Version))
		v := w.tracker.State().Version
		if v != w.stored && cluster.PutMeta(ctx, w.Meta, metaName, []byte{byte(v - 1)}) == nil {
			w.stored = v // otherwise the next turn tries again
		}
		// The highest version can only fall, which a change of the view announces.
		if v == w.Supports {
			select {
			case <-ctx.Done():
			case <-changed:
			case <-beat.Next(restInterval):
				continue
			}
		}
		beat.Sleep(ctx, cmp.Or(w.Poll, pollInterval))
	}
	return nil
}

func (w *watcher) set(s State) {
	old := w.tracker.State().Version
	first := w.tracker.state.Swap(&s) == nil
	if !first && s.Version == old {
		return
	}
	w.Membership.SetClusterVersion(uint8(s.Version))
	switch {
	case s.Version < old:
		w.Logger.Warn("a node runs an earlier release, so new formats and operations are off; upgrade or remove it",
			"cluster_version", s.Version, "nodes", s.Waiting)
	case s.Version == w.Supports:
		w.Logger.Info("all nodes are upgraded", "cluster_version", s.Version)
	default:
		w.Logger.Info("cluster version is set", "cluster_version", s.Version, "supported", w.Supports)
	}
	if w.Hold != 0 && s.Version > w.Hold {
		w.Logger.Warn("the cluster is already past KAI_HOLD_CLUSTER_VERSION, which cannot lower its version; "+
			"remove or raise the setting", "cluster_version", s.Version, "hold", w.Hold)
	}
}

// decide returns the state that follows from the view. reached is the version that this node has seen before.
func (w *watcher) decide(reached Version) State {
	// supported is what every node can use. allowed is how far the version may rise.
	supported, allowed := w.Supports, w.Supports
	nodes := w.relevantNodes()
	for _, n := range nodes {
		if n.supports != 0 {
			supported = min(supported, n.supports)
		}
		allowed = min(allowed, n.supports, cmp.Or(n.hold, allowed))
		reached = max(reached, n.reached)
	}
	s := State{Version: max(Oldest, min(supported, max(allowed, reached)))}
	for _, n := range nodes {
		switch {
		case s.Version == w.Supports:
		case n.supports <= s.Version:
			s.Waiting = append(s.Waiting, n.id)
		case n.hold != 0 && n.hold <= s.Version:
			s.Held = append(s.Held, n.id)
		}
	}
	return s
}

// standing is what one node contributes to the cluster version.
type standing struct {
	id ring.NodeID
	// supports is 0 for a replica that this process has never heard from. It may run any release, so the version
	// cannot rise, but one that this node or a live peer has seen before stays in effect.
	supports Version
	hold     Version // 0 for none
	reached  Version // 0 unless the node is alive
}

// relevantNodes returns this node, the live nodes and the replicas that are down.
func (w *watcher) relevantNodes() []standing {
	view := w.Membership.View()
	all := []standing{{id: view.Self, supports: w.Supports, hold: w.Hold}}
	listed := map[ring.NodeID]bool{view.Self: true}
	for _, n := range view.Nodes {
		if !listed[n.ID] && n.PeerAddr != "" && (n.Alive || cluster.Held(w.Table, n.ID) > 0) {
			all, listed[n.ID] = append(all, gossiped(n)), true
		}
	}
	for _, c := range cluster.Configurations(w.Table) {
		for _, members := range [][]ring.NodeID{c.Members, c.Next} {
			for _, id := range members {
				if !listed[id] {
					all, listed[id] = append(all, standing{id: id}), true
				}
			}
		}
	}
	return all
}

func gossiped(n ring.NodeInfo) standing {
	s := standing{id: n.ID, supports: max(Oldest, Version(n.MaxClusterVersion)), hold: Version(n.HoldClusterVersion)}
	if n.Alive {
		s.reached = Version(n.ClusterVersion)
	}
	return s
}
