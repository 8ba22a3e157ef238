package placement

import (
	"cmp"
	"log/slog"
	"slices"
	"sync"
	"time"

	"kai/node/internal/base/invariant"
	"kai/node/internal/base/ring"
)

// Sightings remembers which nodes there are, and when each was last seen alive: who should hold partitions. One
// that this process has not seen yet counts as seen at its start: nobody is to be replaced because an observer
// is young. Safe for concurrent use.
type Sightings struct {
	o    SightingsOptions
	born time.Time

	mu    sync.Mutex
	last  map[ring.NodeID]time.Time
	known map[ring.NodeID]ring.Weighted // also those that gossip has forgotten
	met   map[ring.NodeID]ring.NodeInfo // as they were when last seen alive
	able  map[ring.NodeID]ring.Weighted // who may hold partitions by the last plan; nil: nobody knows
	empty map[ring.NodeID]time.Time     // when each node last held nothing; see superseded
	// The preference lists over these nodes: see preferred.
	ring   [][]ring.NodeID
	ringOf []ring.Weighted

	// What the last plan was made of, if nothing was to be done: then the same is not planned again at once. The
	// mover's own.
	idle   bool
	serial uint64
	epochs uint64
	asked  time.Time
	// unzoned are the nodes that keep zones from counting; the mover's own, too.
	unzoned []ring.NodeID
}

// SightingsOptions of NewSightings.
type SightingsOptions struct {
	Self     ring.NodeID
	Founding ring.Founding
	// View is the newest picture that gossip has of the nodes.
	View func() *ring.View
	// ReplaceAfter is how long a node is not seen before others are to hold what it held.
	ReplaceAfter time.Duration
	// Leaves tells whether this node is to hold nothing even if that leaves partitions with fewer replicas.
	Leaves func() bool
	// Departed reports whether a node that is missing from View stopped cleanly.
	Departed func(ring.NodeID) bool
	// Held counts the partitions of a node.
	Held   func(ring.NodeID) int
	Logger *slog.Logger
}

// NewSightings begins to look, now.
func NewSightings(o SightingsOptions) *Sightings {
	s := &Sightings{o: o, last: map[ring.NodeID]time.Time{}, known: map[ring.NodeID]ring.Weighted{}, met: map[ring.NodeID]ring.NodeInfo{}, born: time.Now()}
	s.empty = map[ring.NodeID]time.Time{}
	for _, founder := range o.Founding.Nodes {
		s.known[founder.ID] = ring.Weighted{Node: founder}
	}
	return s
}

// Look takes note of the nodes of the newest view, and returns that view.
func (s *Sightings) Look(now time.Time) *ring.View {
	view := s.o.View()
	s.note(view, now)
	return view
}

func (s *Sightings) note(view *ring.View, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, info := range view.Nodes {
		if info.Alive {
			// Plans pause until a new node has answered, and another planner may have given it partitions by then.
			if _, met := s.met[info.ID]; !met && s.o.Held(info.ID) == 0 {
				s.empty[info.ID] = now
			}
			s.last[info.ID], s.met[info.ID] = now, info
		} else if was, ok := s.met[info.ID]; ok && was.Left != info.Left {
			was.Left = info.Left
			s.met[info.ID] = was
		}
		if info.Alive || info.Weight != 0 {
			s.known[info.ID] = ring.Weighted{Node: info.Node, Weight: info.Weight, Full: info.Full}
		}
	}
}

// LastSeen is when the node was alive, or this process began to look.
func (s *Sightings) LastSeen(id ring.NodeID) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	if last, ok := s.last[id]; ok {
		return last
	}
	return s.born
}

// Node is what is known of a node, its zone and weight that is.
func (s *Sightings) Node(id ring.NodeID) ring.Weighted {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w, ok := s.known[id]; ok {
		return w
	}
	return ring.Weighted{Node: ring.Node{ID: id, Zone: unknownZone}}
}

// Forgotten is a dead node that gossip does not know any more; its addresses say which machine to look for.
func (s *Sightings) Forgotten(id ring.NodeID) ring.NodeInfo {
	known := s.Node(id)
	s.mu.Lock()
	defer s.mu.Unlock()
	was := s.met[id]
	return ring.NodeInfo{Node: known.Node, Name: was.Name, Slot: -1, Weight: known.Weight, PeerAddr: was.PeerAddr, GossipAddr: was.GossipAddr, AdminAddr: was.AdminAddr, Version: was.Version, Boot: was.Boot, Left: was.Left}
}

// unknownZone is no node's: that a zone is not known does not mean that there is none.
const unknownZone = "?"

// Alive lists the nodes of the cluster that gossip holds for alive. Who has not joined it, or has no slot yet, knows nothing that others do not, and may never come further. Their names are
// asked for all the time, so they are taken note of, too: plans may have to wait.
func (s *Sightings) Alive() []ring.NodeID {
	var ids []ring.NodeID
	for _, info := range s.Look(time.Now()).Nodes {
		if info.Alive && info.Slot >= 0 && info.ClusterID == s.o.Founding.ClusterID {
			ids = append(ids, info.ID)
		}
	}
	return ids
}

// Gone implements placement's Gone.
func (s *Sightings) Gone(id ring.NodeID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, able := s.able[id]
	return s.able != nil && !able
}

// backSoon is how long moves wait for a node that they bring partitions: it may have been restarted.
const backSoon = 10 * time.Second

// Full implements placement's Full. A node that is away takes nothing either, though it keeps its place where it has one: until it is given up, moves to it would keep the places of all
// others, and who leaves meanwhile could hand over nothing.
func (s *Sightings) Full(id ring.NodeID) bool {
	away := time.Since(s.LastSeen(id))
	s.mu.Lock()
	defer s.mu.Unlock()
	node, able := s.able[id]
	return able && (node.Full || away >= backSoon)
}

func (s *Sightings) setAble(nodes []ring.Weighted) {
	var able map[ring.NodeID]ring.Weighted
	if nodes != nil {
		able = make(map[ring.NodeID]ring.Weighted, len(nodes))
		for _, node := range nodes {
			able[node.ID] = node
		}
	}
	s.mu.Lock()
	s.able = able
	s.mu.Unlock()
}

// Replan is how often an idle cluster is planned anew: a node's death counts by time alone.
const Replan = 2 * time.Second

// Plan says where partitions should be, if this node is the first of those alive, or leaves those that are too few for as many replicas.
func (s *Sightings) Plan(current []ring.Configuration) [][]ring.NodeID {
	now, epochs := time.Now(), uint64(0)
	for _, c := range current {
		epochs += uint64(c.Epoch)
	}
	view := s.Look(now)
	if s.idle && view.Serial == s.serial && epochs == s.epochs && now.Sub(s.asked) < Replan {
		return nil
	}
	s.serial, s.epochs, s.asked = view.Serial, epochs, now
	nodes, least := s.Able(now, view, current)
	changes, substitutes := allowedChanges(len(nodes) >= least), true
	switch stay := s.staying(view); {
	case s.o.Leaves() && len(stay) < least: // nobody else plans so; and who is away may come back too late
		nodes, substitutes = stay, false
		changes = func(c ring.Configuration, _ []ring.NodeID) bool { return slices.Contains(c.Members, s.o.Self) }
	case !first(view, s.o.Self):
		nodes = nil
	}
	s.setAble(nodes)
	s.tellZones(nodes)
	lists := s.nextMembers(current, nodes, view, changes, substitutes)
	s.idle = true
	for p := range lists {
		s.idle = s.idle && slices.Equal(lists[p], current[p].Members)
	}
	return lists
}

// Forecast returns what Plan would if this node were the planner. Unlike Lists, it omits the moves that must wait.
func (s *Sightings) Forecast(now time.Time, view *ring.View, current []ring.Configuration) [][]ring.NodeID {
	nodes, least := s.Able(now, view, current)
	return s.nextMembers(current, nodes, view, allowedChanges(len(nodes) >= least), true)
}

// changeFilter reports whether a partition may move to the nodes of list.
type changeFilter func(c ring.Configuration, list []ring.NodeID) bool

// allowedChanges allows every move if there are enough nodes. Otherwise a member that is gone keeps its place, and
// partitions only grow, as after a recovery.
func allowedChanges(enoughNodes bool) changeFilter {
	return func(c ring.Configuration, list []ring.NodeID) bool {
		return enoughNodes || len(without(c.Members, list)) == 0
	}
}

// nextMembers returns the members of each partition after the moves that can begin now, or nil without nodes.
func (s *Sightings) nextMembers(
	current []ring.Configuration, nodes []ring.Weighted, view *ring.View, changes changeFilter, substitutes bool,
) [][]ring.NodeID {
	lists := s.towardsLiving(s.Lists(current, nodes), current, nodes, view)
	for p := range lists {
		if !changes(current[p], lists[p]) || reorderMustWait(lists[p], current[p].Members, view) {
			lists[p] = current[p].Members
		}
	}
	if substitutes && lists != nil {
		substitute(lists, nodes, view)
	}
	if lists != nil {
		known := newRoster(s.o.Founding.Quorum, nodes, view)
		known.repairsFirst(lists, current)
		if invariant.Enabled {
			known.checkPlan(lists, current)
		}
	}
	return lists
}

// tellZones logs, when that changes, which nodes keep replicas from being spread over the zones that others have.
func (s *Sightings) tellZones(nodes []ring.Weighted) {
	var without []ring.NodeID
	for _, node := range nodes {
		if node.Zone == "" {
			without = append(without, node.ID)
		}
	}
	if len(without) == len(nodes) {
		without = nil // nobody wants zones
	}
	if len(without) > 0 && !slices.Equal(without, s.unzoned) {
		s.o.Logger.Warn("zone-aware placement is off because some nodes have no zone; set KAI_ZONE on them", "nodes", without)
	}
	s.unzoned = without
}

// towardsLiving has no partition move to a node that is not alive: it counts as one that may come back, for what it holds, and a move to it could neither end nor,
// with another member dead, be undone. Nor could one end to a node that is full, which a plan chooses if there is no other. Such a partition stays as it is; but one that
// a member leaves, which waits for that, goes to others if they are enough.
func (s *Sightings) towardsLiving(lists [][]ring.NodeID, current []ring.Configuration, nodes []ring.Weighted, view *ring.View) [][]ring.NodeID {
	alive, takes, stays := map[ring.NodeID]bool{}, map[ring.NodeID]bool{}, map[ring.NodeID]bool{}
	for _, info := range view.Nodes {
		alive[info.ID], takes[info.ID] = info.Alive, info.Alive && !info.Full && !info.Hung
	}
	var living []ring.Weighted
	for _, node := range nodes {
		if stays[node.ID] = true; alive[node.ID] {
			living = append(living, node)
		}
	}
	inVain := func(list, members []ring.NodeID) bool {
		return slices.ContainsFunc(list, func(id ring.NodeID) bool { return !takes[id] && !slices.Contains(members, id) })
	}
	var others [][]ring.NodeID // the plan of the living alone, once it is needed
	for p, list := range lists {
		members := current[p].Members
		if !inVain(list, members) {
			continue
		}
		lists[p] = members
		if len(living) < len(list) || !slices.ContainsFunc(members, func(id ring.NodeID) bool { return !stays[id] }) {
			continue
		}
		if others == nil {
			others = Plan(current, s.preferred(nodes), living, s.o.Founding.Quorum.N)
		}
		if !inVain(others[p], members) {
			lists[p] = others[p]
		}
	}
	return lists
}

// first reports whether it is self's turn to plan.
func first(view *ring.View, self ring.NodeID) bool {
	planner := Planner(view)
	return planner == "" || planner == self
}

// Planner returns the node that plans the moves, or nothing if no node has a slot. That is the first by ID. One that is
// full yields to the next that is not: its disk may hang, and it then knows only earlier configurations.
func Planner(view *ring.View) ring.NodeID {
	var planner ring.NodeInfo
	for _, info := range view.Nodes { // sorted by id
		yields := (planner.Full || planner.Hung) && !info.Full && !info.Hung
		if info.Alive && info.Slot >= 0 && (planner.ID == "" || yields) {
			planner = info
		}
	}
	return planner.ID
}

// Holders are the nodes that should hold the partitions; nil if they are too few. A dead member without a substitute
// then stays a member, and may come back.
func (s *Sightings) Holders(now time.Time, view *ring.View, current []ring.Configuration) []ring.Weighted {
	nodes, least := s.Able(now, view, current)
	if len(nodes) < least {
		return nil
	}
	return nodes
}

// staying are the other nodes that are alive and do not leave.
func (s *Sightings) staying(view *ring.View) (nodes []ring.Weighted) {
	for _, info := range view.Nodes {
		if info.ID != s.o.Self && info.Alive && info.Slot >= 0 && !info.Draining {
			nodes = append(nodes, s.Node(info.ID))
		}
	}
	return nodes
}

// Able are the nodes that may hold partitions, be they enough or not. With fewer than least of them, members
// are replaced only one for one; see substitute.
func (s *Sightings) Able(now time.Time, view *ring.View, current []ring.Configuration) (nodes []ring.Weighted, least int) {
	may, replicas := map[ring.NodeID]bool{}, 0
	for _, c := range current {
		for _, id := range c.Members {
			may[id] = true
		}
		replicas = max(replicas, len(c.Members))
	}
	superseded := s.superseded(now, view, may)
	for _, info := range view.Nodes {
		if info.Slot < 0 || !info.Alive && !may[info.ID] {
			continue // a founder that is gone for long, perhaps, and holds nothing
		}
		// One that left and comes back says so anew; until then it is still leaving.
		if may[info.ID] = true; info.Draining {
			delete(may, info.ID)
		}
	}
	for id := range may {
		if now.Sub(s.LastSeen(id)) < s.o.ReplaceAfter && !s.left(id) && !superseded[id] {
			nodes = append(nodes, s.Node(id))
		}
	}
	slices.SortFunc(nodes, func(a, b ring.Weighted) int { return cmp.Compare(a.ID, b.ID) })
	return nodes, min(replicas, s.o.Founding.Quorum.N)
}

// left reports whether a node was leaving when it was last seen alive: gossip forgets it a minute after its death, but it does not come back for that.
func (s *Sightings) left(id ring.NodeID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.met[id].Draining
}

// Lists says which of the nodes should hold each partition; nil without nodes.
func (s *Sightings) Lists(current []ring.Configuration, nodes []ring.Weighted) [][]ring.NodeID {
	if len(nodes) == 0 {
		return nil
	}
	q := s.o.Founding.Quorum
	return balanceCoordinators(relieve(Plan(current, s.preferred(nodes), nodes, q.N), nodes, q), current, nodes)
}

// preferred is the ring over the nodes, not to be changed. It is kept while they stay the same: moves go on for
// long, and are planned all the time.
func (s *Sightings) preferred(nodes []ring.Weighted) [][]ring.NodeID {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Equal(nodes, s.ringOf) {
		f := &s.o.Founding
		s.ringOf, s.ring = slices.Clone(nodes), ring.WeightedLists(nodes, f.Partitions, f.Quorum.N, f.VNodes)
	}
	return s.ring
}
