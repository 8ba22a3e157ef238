// Package mesh keeps one link to every other node that gossip knows, and the coordinator's routes over those links.
//
// A link outlives its node's death while that node still holds a partition, because the same disk may come back.
package mesh

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/replication/quorum"
	"kai/node/internal/wire/peer"
)

// Membership is the source of cluster views.
type Membership interface {
	View() *ring.View
	// Changed returns a channel that is closed at the next change of the view.
	Changed() <-chan struct{}
}

// Mesh is safe for concurrent use.
type Mesh struct {
	links   atomic.Pointer[map[ring.NodeID]link] // replaced, never modified
	local   atomic.Pointer[Local]                // nil until Attach
	fixed   map[ring.NodeID]quorum.Link          // see Fix
	routing sync.Mutex                           // held while routes are computed and installed
	zones   zoneMeter
}

type link struct {
	*peer.Client
	stop context.CancelFunc
}

// New returns a mesh without links.
func New() *Mesh {
	m := &Mesh{}
	m.links.Store(&map[ring.NodeID]link{})
	return m
}

// Fix gives a mesh that never runs its links. Call it before Attach.
func (m *Mesh) Fix(links map[ring.NodeID]quorum.Link) { m.fixed = links }

// Run follows the views until ctx ends. newClient returns an unstarted client for a node.
func (m *Mesh) Run(ctx context.Context, members Membership, newClient func(ring.NodeInfo) *peer.Client) error {
	var running sync.WaitGroup
	defer running.Wait()
	start := func(info ring.NodeInfo) link {
		ctx, stop := context.WithCancel(ctx)
		l := link{newClient(info), stop}
		m.zones.add(l.Client)
		running.Go(func() {
			_ = l.Run(ctx) // returns nil when ctx ends
			m.zones.remove(l.Client)
		})
		return l
	}
	for {
		changed := members.Changed()
		m.follow(members.View(), start)
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-time.After(time.Minute): // a dead node may have been replaced
		}
	}
}

// follow starts a link for each new or readdressed node of v, and stops those of retired nodes.
func (m *Mesh) follow(v *ring.View, start func(ring.NodeInfo) link) {
	m.zones.setRemote(cluster.Remote(v))
	changed, next := false, make(map[ring.NodeID]link, len(v.Nodes))
	for id, l := range *m.links.Load() {
		if m.retired(v, id) {
			l.stop()
			changed = true
			continue
		}
		next[id] = l
	}
	for _, info := range v.Nodes {
		if info.ID == v.Self || info.PeerAddr == "" || m.retired(v, info.ID) {
			continue
		}
		if l, ok := next[info.ID]; ok {
			if l.Addr() == info.PeerAddr {
				if info.Alive && !l.Healthy() {
					l.Retry() // skip the backoff: in a rolling restart, another node is about to stop
				}
				continue
			}
			l.stop()
		}
		next[info.ID], changed = start(info), true
	}
	if changed {
		m.links.Store(&next)
		m.reroute()
	}
}

// retired reports whether a node is neither alive nor a replica of any partition.
func (m *Mesh) retired(v *ring.View, id ring.NodeID) bool {
	info, known := v.Find(id)
	local := m.local.Load()
	return local != nil && !(known && info.Alive) && cluster.Held(local.Table, id) == 0
}

// Len returns the number of links.
func (m *Mesh) Len() int { return len(*m.links.Load()) + len(m.fixed) }

// Flush sends what all links have buffered.
func (m *Mesh) Flush() {
	for _, l := range *m.links.Load() {
		l.Flush()
	}
}

// Links returns the links, sorted by node.
func (m *Mesh) Links() []*peer.Client {
	var all []*peer.Client
	for _, l := range *m.links.Load() {
		all = append(all, l.Client)
	}
	slices.SortFunc(all, func(a, b *peer.Client) int { return cmp.Compare(a.Node(), b.Node()) })
	return all
}

// Status describes the links for the operator.
func (m *Mesh) Status() (all []console.Link) {
	for _, client := range m.Links() {
		l := console.Link{Node: string(client.Node()), Addr: client.Addr(), Up: client.Healthy()}
		if refusal := client.Refusal(); !l.Up && refusal != nil {
			l.Detail = refusal.Error()
		} else if !l.Up {
			l.Detail = "no recent response"
		}
		all = append(all, l)
	}
	return all
}
