// Package upgrade decides when a cluster may use the formats and operations that release 2f1a035 lacks.
package upgrade

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"kai/node/internal/cluster"
	"kai/node/ring"
)

const (
	metaName     = "upgraded"
	pollInterval = 100 * time.Millisecond
)

// Gate reports whether every node of the cluster runs this release or a later one. The zero Gate is closed.
type Gate struct{ open atomic.Bool }

// Done reports whether the cluster is upgraded. It becomes false again if a node of an earlier release appears.
func (g *Gate) Done() bool { return g.open.Load() }

// Membership is the gossip layer.
type Membership interface {
	View() *ring.View
	SetUpgraded(bool)
}

// Options are the parts of a bootstrapped node that a Gate watches.
type Options struct {
	Table      cluster.Table
	Membership Membership
	Meta       cluster.Meta
	Logger     *slog.Logger
}

// Watch sets the gate from the disk and the current view, and returns the task that keeps it current.
func (g *Gate) Watch(o Options) (run func(context.Context) error, err error) {
	stored, err := o.Meta.Meta(metaName)
	if err != nil {
		return nil, fmt.Errorf("reading the upgrade state: %w", err)
	}
	w := &watcher{Options: o, gate: g, stored: len(stored) == 1 && stored[0] == 1}
	w.set(w.upgraded(w.stored))
	return w.run, nil
}

type watcher struct {
	Options
	gate   *Gate
	stored bool
}

func (w *watcher) run(ctx context.Context) error {
	for {
		if open := w.gate.Done(); open != w.stored {
			value := []byte{0}
			if open {
				value[0] = 1
			}
			if cluster.PutMeta(ctx, w.Meta, metaName, value) == nil { // otherwise the next turn tries again
				w.stored = open
			}
		}
		if !cluster.Sleep(ctx, pollInterval) {
			return nil
		}
		w.set(w.upgraded(w.gate.Done()))
	}
}

func (w *watcher) set(open bool) {
	if w.gate.open.Swap(open) == open {
		return
	}
	w.Membership.SetUpgraded(open)
	if open {
		w.Logger.Info("all nodes are upgraded")
	} else {
		w.Logger.Warn("a node runs an earlier release, so new formats and operations are off; upgrade or remove it")
	}
}

// upgraded decides the gate's state. A replica that this process has never heard from may run any release, so it
// keeps the gate closed, unless this node or a live peer has seen the whole cluster upgraded before.
func (w *watcher) upgraded(seen bool) bool {
	view := w.Membership.View()
	extended := map[ring.NodeID]bool{view.Self: true}
	for _, n := range view.Nodes {
		switch {
		case n.ID == view.Self:
		case n.Extended:
			extended[n.ID] = true
			seen = seen || n.Alive && n.Upgraded
		case n.PeerAddr != "" && (n.Alive || cluster.Held(w.Table, n.ID) > 0):
			return false
		}
	}
	if seen {
		return true
	}
	for _, c := range cluster.Configurations(w.Table) {
		for _, members := range [][]ring.NodeID{c.Members, c.Next} {
			for _, id := range members {
				if !extended[id] {
					return false
				}
			}
		}
	}
	return true
}
