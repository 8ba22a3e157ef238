package sim

import (
	"context"
	"fmt"
	"sync"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/cluster/upgrade"
)

// gossiped is all that a node has ever said of itself, or others of its death. Each of the others hears it when its time comes.
type gossiped struct {
	mu    sync.Mutex
	words []word
}

// word is what is to be known of a node from some time on, since begun.
type word struct {
	at              time.Duration
	life            int // whose address it tells
	alive, draining bool
	full            bool
	left, hung      int             // the life that stopped cleanly, and the one whose disk hangs
	slot            int             // -1: none yet
	version         upgrade.Version // the cluster version that it has reached
}

// info describes a node by this word. A node that has not been heard from has no address.
func (w word) info(n *node) ring.NodeInfo {
	info := ring.NodeInfo{
		Node: ring.Node{ID: n.id}, ClusterID: n.c.founding.ClusterID, Alive: w.alive, Draining: w.draining, Slot: w.slot,
		MaxClusterVersion: uint8(upgrade.Latest), ClusterVersion: uint8(w.version),
		Full: w.full,
	}
	if n.c.zones > 0 {
		info.Zone = fmt.Sprint("zone ", n.index%n.c.zones)
	}
	if w.life > 0 {
		info.PeerAddr, info.Left, info.Hung = string(n.id), !w.alive && w.left == w.life, w.hung == w.life
		info.Backup = archive.Tag(archive.BucketOptions{}) // no node has KAI_BACKUP_URL, even if it is given a bucket
	}
	return info
}

// forgetAfter is how long the dead are remembered, but founders.
const forgetAfter = 100 * time.Millisecond

// say has others hear of a change of this node, some time after delay.
func (n *node) say(delay time.Duration, change func(*word)) {
	n.gossip.mu.Lock()
	defer n.gossip.mu.Unlock()
	w := word{slot: -1}
	if last := len(n.gossip.words) - 1; last >= 0 {
		w = n.gossip.words[last]
	}
	change(&w)
	w.at = time.Since(n.c.begun) + delay
	n.gossip.words = append(n.gossip.words, w)
}

// heard returns the latest word of a node that has reached this incarnation. A node that joins gossip receives its
// peers' current state, so it never hears a word that was replaced everywhere before it started.
func (i *incarnation) heard(n *node) (w word, ok bool) {
	n.gossip.mu.Lock()
	defer n.gossip.mu.Unlock()
	now := time.Since(i.c.begun)
	for k := len(n.gossip.words) - 1; k >= 0; k-- {
		w := n.gossip.words[k]
		if n == i.node {
			return w, true
		}
		r := rng{seed: mix(i.c.seed, 37, uint64(i.index), uint64(n.index), uint64(k))}
		most := 15 * time.Millisecond
		if r.chance(10) {
			most = 150 * time.Millisecond
		}
		if max(w.at, i.born)+r.between(0, most) <= now {
			return w, true
		} else if w.at+gossipWithin < i.born {
			break
		}
	}
	return word{}, false
}

// view is what this incarnation has heard of all nodes. Now and then it takes a live node for dead.
func (i *incarnation) view() *ring.View {
	v := &ring.View{Self: i.id, Nodes: make([]ring.NodeInfo, 0, len(i.c.nodes))}
	now := time.Since(i.c.begun)
	for _, n := range i.c.nodes {
		w, ok := i.heard(n)
		founder := n.index < i.c.Founders
		if !ok && founder {
			w.slot = n.index
		}
		if !founder && (!ok || !w.alive && now-w.at > forgetAfter) {
			continue
		}
		if n != i.node && mix(i.c.seed, 38, uint64(i.index), uint64(n.index), uint64(now/(40*time.Millisecond)))%100 < 3 {
			w.alive = false
		}
		info := w.info(n)
		v.Nodes = append(v.Nodes, info)
		state := uint64(w.slot+1) << 2
		if info.Hung {
			state |= 1 << 32
		}
		if w.full {
			state |= 1 << 33
		}
		if w.alive {
			state |= 1
		}
		if w.draining {
			state |= 2
		}
		v.Serial = mix(v.Serial, uint64(n.index), state)
	}
	return v
}

// gossipWithin is longer than any delay of the simulated gossip.
const gossipWithin = 200 * time.Millisecond

// membership is an incarnation's member.Membership. Its cluster is bootstrapped from the start.
type membership struct{ *incarnation }

func (m membership) Founded() (ring.Founding, bool)        { return m.c.founding, true }
func (m membership) WhenFounded() <-chan struct{}          { return m.c.founded }
func (m membership) Provisional() bool                     { return m.c.provisional }
func (m membership) Boot() uint64                          { return uint64(m.life) }
func (membership) Confirm(context.Context) error           { return nil }
func (membership) Admit(ring.NodeID, uint64, uint64) error { return nil }
func (membership) Changed() <-chan struct{}                { return nil }
func (membership) Trouble() string                         { return "" }
func (membership) ShutOut() bool                           { return false }
func (membership) Blocked() bool                           { return false }
func (membership) SetSlow(bool)                            {}

func (m membership) SetClusterVersion(v uint8) {
	m.announce(func(w *word) { w.version = upgrade.Version(v) })
}

func (m membership) SetSlot(slot uint16) { m.announce(func(w *word) { w.slot = int(slot) }) }
func (m membership) SetFull(on bool)     { m.announce(func(w *word) { w.full = on }) }
func (m membership) SetDraining(on bool) { m.announce(func(w *word) { w.draining = on }) }

func (m membership) SetHung(on bool) {
	m.announce(func(w *word) {
		if w.hung = 0; on {
			w.hung = m.life
		}
	})
}

func (m membership) Departed(id ring.NodeID) bool {
	w, ok := m.heard(m.c.nodes[m.c.index[id]])
	return ok && !w.alive && w.left == w.life
}

func (m membership) announce(change func(*word)) {
	if m.alive() {
		m.say(0, change)
	}
}

// View is late and sometimes wrong with Config.ReplaceAfter, and exact otherwise.
func (m membership) View() *ring.View {
	if m.c.ReplaceAfter > 0 {
		return m.view()
	}
	v := &ring.View{Self: m.id, Serial: uint64(time.Since(m.c.begun)), Nodes: make([]ring.NodeInfo, 0, len(m.c.nodes))}
	for _, n := range m.c.nodes {
		w := word{life: 1, alive: n.down.Load() == 0, slot: n.index}
		if inc := n.current(); inc != nil {
			w.alive, w.draining = inc.alive(), inc.Drain.Draining()
		}
		v.Nodes = append(v.Nodes, w.info(n))
	}
	return v
}
