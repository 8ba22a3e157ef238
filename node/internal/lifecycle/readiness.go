package lifecycle

import (
	"fmt"
	"time"

	"kai/node/console"
	"kai/node/internal/cluster/topology"
	"kai/node/internal/storage/store"
)

// linkGrace is how long a restarted node waits for quorums of all partitions while its links come up.
const linkGrace = 30 * time.Second

// RestartAdvice is the LossAdvice for partitions that have lost their quorum, unless there is a more specific one.
const RestartAdvice = "restart the missing nodes, or run kai recover if their disks are lost"

// BucketAwaited is the reason of a hibernated node whose bucket fails.
const BucketAwaited = "this node has hibernated, and needs its bucket to rule out that other nodes have resumed the " +
	"cluster; repair the bucket or, only if none has, run kai recover --confirm NAME --without-bucket on each node"

// peersAwaited is the reason of a restarted node that reaches its peers, but has not found them serving.
const peersAwaited = "too few other nodes serve: they are starting, stopping or hibernating; check their /readyz"

// SocketLost begins the reason of a node that cannot bind its Unix socket again.
const SocketLost = "clients cannot connect to the Unix socket"

// Status is the state of a node, and the conditions that decide its readiness in that state.
type Status struct {
	Facts
	// Lifecycle is the state and its reason.
	Lifecycle console.Lifecycle
	// Reasons say why the node is not Ready, or what it cannot do although it is.
	Ready   bool
	Reasons []string
	// LossAdvice is the first reason if the cluster seems to be lost.
	LossAdvice string
	// Loading is set while the node belongs to a cluster, but its data path is not open.
	Loading bool
	Voting  bool
	// NoQuorum counts the partitions for which the node reaches no quorum.
	NoQuorum int
	// DiskFailure is why the store has stopped. DiskHang is how long a hung disk has not responded, or 0.
	DiskFailure error
	DiskHang    time.Duration
	DiskFull    bool
}

// Describe returns the state in the form of the HTTP API.
func (f Facts) Describe() console.Lifecycle {
	state, reason := f.State()
	return console.Lifecycle{State: string(state), Reason: reason}
}

// Status examines the node. A node that is found ready enters Serving before Status returns, so no caller sees a ready
// node that is still joining.
func (m *Machine) Status() Status {
	disk := m.o.Store.Stats()
	s := Status{Facts: m.Facts(), DiskFailure: m.o.Store.Failure(), DiskFull: disk.Full}
	if disk.Waiting >= store.DiskHangs {
		s.DiskHang = disk.Waiting.Round(time.Second)
	}
	if s.Open {
		m.assess(&s, m.cluster.Load())
	} else {
		s.Reasons = []string{m.Bootstrap()}
		if _, s.Loading = m.o.Membership.Founded(); !s.Loading {
			s.Reasons = m.appendGossipTrouble(s.Reasons)
		}
	}
	if m.o.LossAdvice != nil && (!s.Ready || s.NoQuorum > 0) {
		if s.LossAdvice = m.o.LossAdvice(); s.LossAdvice != "" {
			s.Reasons = append([]string{s.LossAdvice}, s.Reasons...)
		}
	}
	if s.Ready && !s.Joined {
		m.report(func(f *Facts) { f.Joined = !f.Suspended }) // a hibernation may have begun meanwhile
		s.Joined = true
	}
	s.Lifecycle = s.Describe()
	return s
}

// Ready is what /readyz answers.
func (m *Machine) Ready() (ready bool, reasons []string) {
	s := m.Status()
	return s.Ready, s.Reasons
}

// Bootstrapped is the value of console.Cluster.Founding that scripts wait for.
const Bootstrapped = "founded"

// Bootstrap describes what a node whose data path is not open waits for.
func (m *Machine) Bootstrap() string {
	switch f := m.Facts(); {
	case f.Refusal != "":
		return f.Refusal
	case f.Progress != "":
		return Bootstrapped + "; this node " + f.Progress
	}
	alive := 0
	for _, node := range m.o.Membership.View().Nodes {
		if node.Alive {
			alive++
		}
	}
	if alive < m.o.Expect {
		return fmt.Sprintf("waiting for %d nodes, %d are here", m.o.Expect, alive)
	}
	return "bootstrapping: all expected nodes are present"
}

// assess decides the readiness of a node whose data path is open. It is ready when it votes, accepts writes and
// reaches quorums. A new node also waits for the replicas that partitions lack.
func (m *Machine) assess(s *Status, c *Cluster) {
	s.Voting, s.NoQuorum = c.Voting(), c.Unreachable()
	s.Reasons = m.localObstacles(s, c)
	s.Ready = len(s.Reasons) == 0
	if reason := c.Unloaded(); reason != "" { // no other node could serve those partitions, so this one stays ready
		s.Reasons = append(s.Reasons, reason)
	}
	if s.NoQuorum > 0 {
		s.Ready = s.Ready && m.tolerates(c, s.NoQuorum)
		s.Reasons = m.appendGossipTrouble(append(s.Reasons,
			fmt.Sprintf("no quorum in reach for %d of %d partitions", s.NoQuorum, c.Partitions)))
		if addr := m.unreachablePeer(); addr != "" {
			s.Reasons = append(s.Reasons, "peer "+addr+
				" is alive in gossip but unreachable; check that its KAI_PEER_LISTEN port is open to this node")
		}
	}
	// The node may have been down while its peers hibernated. Their links are up, but they serve nothing.
	if s.Ready && c.readyBefore && !m.peersServe.Load() {
		s.Ready, s.Reasons = false, append(s.Reasons, peersAwaited)
	}
}

// tolerates reports whether the node counts as ready although it reaches no quorum of some partitions.
//
// A node that misses most partitions is probably cut off, and clients do better elsewhere. A few missing partitions
// are probably missing everywhere; if all nodes failed the check, a load balancer would also cut off the healthy ones.
// Two cases are stricter, so that a rollout stops. A new node needs every partition, or the rollout could terminate a
// partition's last replica. A restarted node must reach every live peer, since its new settings may be the cause.
func (m *Machine) tolerates(c *Cluster, missing int) bool {
	if missing > c.Partitions/2 {
		return false
	}
	return m.WasReady() || c.readyBefore && time.Since(c.attached) >= linkGrace && m.unreachablePeer() == ""
}

// localObstacles lists the conditions of this node that make it unready.
func (m *Machine) localObstacles(s *Status, c *Cluster) (reasons []string) {
	if !s.Voting {
		reason := "this node does not vote"
		if s.DiskFailure != nil {
			reason += ": " + s.DiskFailure.Error()
		} else if m.o.Store.Amnesia() {
			reason += ": " + topology.DataLossHint
		}
		reasons = append(reasons, reason)
	}
	if c.ClockProblem != nil {
		if problem := c.ClockProblem(); problem != "" {
			reasons = append(reasons, problem)
		}
	}
	if fault := m.noClients.Load(); fault != nil && *fault != nil {
		reasons = append(reasons, SocketLost+": "+(*fault).Error())
	}
	if s.DiskHang > 0 {
		reasons = append(reasons,
			fmt.Sprintf("this node's disk has not responded for %s; check the device", s.DiskHang))
	}
	if m.shedsClients(s, c) {
		reasons = append(reasons, SlowReason)
	}
	switch state, _ := s.State(); {
	case s.Seal == console.SealEnded:
		reasons = append(reasons, "this node's cluster has ended, and will not serve again")
	case state == Sealed:
		reasons = append(reasons, "this node is sealed and refuses writes")
	case state == Hibernating && c.NoBucket:
		reasons = append(reasons, "this node has hibernated and cannot resume without its bucket; set KAI_BACKUP_URL")
	case state == Hibernating && c.AwaitsBucket != nil && c.AwaitsBucket():
		reasons = append(reasons, BucketAwaited)
	case state == Hibernating:
		reasons = append(reasons,
			"the cluster is hibernating; it resumes when enough old nodes or any empty node starts")
	}
	hasSlot := c.Topology.HasSlot()
	if !hasSlot { // it could not take over from a node that a rollout stops next
		reason := "this node has no slot in the cluster yet"
		if !c.Topology.Reachable() {
			reason += ": no other node reaches it at " + m.o.PeerAddr +
				"; check KAI_ADVERTISE, and that the KAI_PEER_LISTEN port is open"
		}
		reasons = append(reasons, reason)
	}
	if s.Stop != "" {
		reasons = append(reasons, ErrStopping.Error())
	} else if reason := c.Topology.Lacking(); reason != "" && hasSlot {
		reasons = append(reasons, reason)
	}
	return reasons
}

func (m *Machine) appendGossipTrouble(reasons []string) []string {
	if trouble := m.o.Membership.Trouble(); trouble != "" {
		return append(reasons, trouble)
	}
	return reasons
}

// unreachablePeer returns the address of a node that has a slot and is alive in gossip but whose link is down.
func (m *Machine) unreachablePeer() string {
	down := map[string]bool{}
	for _, link := range m.o.Links() {
		down[link.Node] = !link.Up
	}
	for _, info := range m.o.Membership.View().Nodes {
		if info.Alive && info.Slot >= 0 && down[string(info.ID)] {
			return info.PeerAddr
		}
	}
	return ""
}
