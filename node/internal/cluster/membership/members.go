package membership

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"kai/node/internal/base/ring"
)

// members is what gossip has told so far. memberlist's callbacks write it while they hold
// memberlist's lock, so its methods must neither block nor call memberlist.
type members struct {
	mu    sync.Mutex
	known map[ring.NodeID]*member
	// starts is the latest start of every node that was heard of; unlike known it forgets nobody.
	starts map[ring.NodeID]start
	// recent lists the starts to store, the oldest first. unsaved has room for one, and is full after a change.
	recent  []ring.NodeID
	unsaved chan struct{}
	// away has the gossip addresses of nodes that left or died, and when: see wanted.
	away map[string]time.Time
	// departed has the nodes that left and are not in known.
	departed map[ring.NodeID]departure
	// hung and slow are what this node gossips about its own disk and speed.
	hung, slow atomic.Bool
	// dirty has room for one: "something changed".
	dirty chan struct{}
}

type member struct {
	info     ring.NodeInfo
	settings settings
	expect   int
	node     memberlist.Node // name, address and port only
	// foreign: it was let in, and later turned out to belong to another cluster.
	foreign bool
	since   time.Time // of the last change of info.Alive
	// moved is an address at which a later process of the node waits to be let in.
	moved string
	// rechecked is the last process for which recheck ran.
	rechecked uint64
}

// forgetAfter is how long a dead node that is no founder stays known.
const forgetAfter = time.Minute

func newMembers() *members {
	return &members{
		known: map[ring.NodeID]*member{}, starts: map[ring.NodeID]start{}, away: map[string]time.Time{},
		departed: map[ring.NodeID]departure{}, dirty: make(chan struct{}, 1), unsaved: make(chan struct{}, 1),
	}
}

// seen records that gossip holds node for alive.
func (s *members) seen(node *memberlist.Node, m meta, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	id := ring.NodeID(node.Name)
	since := now
	if old := s.known[id]; old != nil {
		if delete(s.away, old.info.GossipAddr); old.info.Alive {
			since = old.since
		}
	}
	s.known[id] = &member{
		info: ring.NodeInfo{
			Node: ring.Node{ID: id, Zone: m.Zone}, PeerAddr: m.PeerAddr, GossipAddr: node.Address(), AdminAddr: m.AdminAddr,
			Version: m.Version, ClusterID: m.ClusterID, Boot: m.Boot, Process: m.Process, Alive: true, Slot: m.Slot,
			Backup: m.Backup, Draining: m.Draining, Full: m.Full, Weight: m.Weight,
			ClientAddr: m.ClientAddr, Hung: m.Hung, Slow: m.Slow,
			MaxClusterVersion: m.Versions.max, HoldClusterVersion: m.Versions.hold, ClusterVersion: m.Versions.current,
			Name: m.Name,
		},
		settings: m.Settings, expect: m.Expect, since: since,
		node: memberlist.Node{Name: node.Name, Addr: slices.Clone(node.Addr), Port: node.Port},
	}
	delete(s.away, node.Address())
	delete(s.departed, id)
	signal(s.dirty)
}

// left records that gossip holds a node for alive no more, and reports whether it waits at another address.
func (s *members) left(id ring.NodeID, clean bool, now time.Time) (moved bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := s.known[id]
	if m == nil {
		return false
	}
	if m.info.Alive {
		m.info.Alive, m.info.Left, m.since = false, clean, now
		if len(s.away) < mostAway && !m.foreign {
			s.away[m.info.GossipAddr] = now
		}
	}
	signal(s.dirty)
	return m.moved != ""
}

// update runs f on the member with that id, if it is known.
func (s *members) update(id ring.NodeID, f func(*member)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if m := s.known[id]; m != nil {
		f(m)
		signal(s.dirty)
	}
}

// address returns where to send to id.
func (s *members) address(id ring.NodeID) (memberlist.Node, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if m := s.known[id]; m != nil {
		return m.node, true
	}
	return memberlist.Node{}, false
}

// ours reports that a member may be counted to the cluster with that id ("" before founding).
func (m *member) ours(clusterID string) bool {
	return !m.foreign && (clusterID == "" || m.info.ClusterID == "" || m.info.ClusterID == clusterID)
}

// peers returns the live members but self, sorted by id.
func (s *members) peers(self ring.NodeID, clusterID string) []peer {
	s.mu.Lock()
	defer s.mu.Unlock()
	var live []peer
	for id, m := range s.known {
		if id != self && m.info.Alive && m.ours(clusterID) {
			unable := m.info.Hung || m.info.Draining
			live = append(live, peer{m.info.Node, m.info.ClusterID, m.settings, m.expect, unable})
		}
	}
	slices.SortFunc(live, func(a, b peer) int { return cmp.Compare(a.Node.ID, b.Node.ID) })
	return live
}

// alive counts those that are.
func (s *members) alive() (count int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range s.known {
		if m.info.Alive {
			count++
		}
	}
	return count
}

// alone reports that nobody but self is alive, and none of the addresses is another one's.
func (s *members) alone(self ring.NodeID, addrs []string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, m := range s.known {
		if id != self && m.info.Alive {
			return false
		}
	}
	return !slices.ContainsFunc(addrs, func(a string) bool { return a != s.known[self].info.GossipAddr })
}

const (
	// awayFor is how long a node is looked for where it was last, mostAway how many are: one that answers knows the others.
	awayFor  = time.Hour
	mostAway = 16
)

// wanted returns which of the addresses are not those of live members, the addresses at which
// nodes wait whose former process gossip no longer holds for alive, and those at which nodes were that are away: they may come back, and all seeds may be gone by then.
func (s *members) wanted(addrs []string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	want := map[string]bool{}
	for a, since := range s.away {
		if want[a] = true; time.Since(since) > awayFor {
			delete(want, a)
			delete(s.away, a)
		}
	}
	for _, a := range addrs {
		want[a] = true
	}
	for _, m := range s.known {
		if m.info.Alive {
			delete(want, m.info.GossipAddr)
		} else if m.moved != "" {
			want[m.moved] = true
		}
	}
	return slices.Sorted(maps.Keys(want))
}

// list returns the nodes of a view, sorted by id: the members, and the founders even if they were
// never heard of. It forgets others that have been dead for long.
func (s *members) list(f *ring.Founding, now time.Time) []ring.NodeInfo {
	s.mu.Lock()
	defer s.mu.Unlock()
	var nodes []ring.NodeInfo
	clusterID := ""
	if f != nil {
		clusterID = f.ClusterID
		for i, n := range f.Nodes {
			if s.known[n.ID] == nil {
				d, left := s.departed[n.ID]
				nodes = append(nodes, ring.NodeInfo{Node: n, ClusterID: clusterID, Slot: i, Boot: d.boot, Left: left})
			}
		}
	}
	for id, m := range s.known {
		switch {
		case !m.info.Alive && now.Sub(m.since) > forgetAfter && (f == nil || !isFounder(f, id)):
			delete(s.known, id)
			if m.info.Left && !m.foreign {
				s.depart(id, departure{boot: m.info.Boot, at: m.since, witnessed: true})
			}
		case m.ours(clusterID):
			nodes = append(nodes, m.info)
		}
	}
	slices.SortFunc(nodes, func(a, b ring.NodeInfo) int { return cmp.Compare(a.ID, b.ID) })
	return nodes
}
