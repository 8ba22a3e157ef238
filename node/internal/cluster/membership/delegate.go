package membership

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"

	"kai/node/internal/base/ring"
)

// delegate is memberlist's view of a Membership. memberlist calls most of it with its lock held:
// nothing here blocks, and nothing calls memberlist.
type delegate struct{ m *Membership }

// NodeMeta tells what to gossip about this node. New has made sure that it fits: memberlist
// panics if it does not.
func (d delegate) NodeMeta(limit int) []byte {
	b := d.m.ownMeta()
	if len(b) > limit {
		return nil
	}
	return b
}

// NotifyMsg hands a message over to the loop; when that is too far behind, the message is dropped:
// what matters is said again.
func (d delegate) NotifyMsg(b []byte) {
	select {
	case d.m.inbox <- slices.Clone(b):
	default:
		d.m.stats.dropped.Add(1)
	}
}

func (delegate) GetBroadcasts(int, int) [][]byte { return nil }

// NotifyAlive decides who is let in; an error keeps the node out.
func (d delegate) NotifyAlive(node *memberlist.Node) error {
	m, id := d.m, ring.NodeID(node.Name)
	told, err := parseMeta(node.Meta)
	if err == nil && !validID(id) {
		err = errors.New("bad node id")
	}
	if id == m.options.Self.ID {
		if err == nil {
			m.heardOfSelf(node.Address(), told)
		}
		return nil // memberlist refutes what is said of this node
	}
	if err == nil {
		err = m.admit(id, node, told)
	}
	if err != nil && !errors.Is(err, errOldBoot) && !errors.Is(err, errContested) { // both are normal after a restart
		m.stats.refused.Add(1)
		m.complain(id, node.Address(), err)
	}
	return err
}

// admit checks a node that gossip holds for alive against all that must not come together.
func (m *Membership) admit(id ring.NodeID, node *memberlist.Node, told meta) error {
	seen, err := m.members.admit(id, start{told.Boot, told.Process}, node.Address(), !told.Linked)
	if errors.Is(err, errOldBoot) {
		// Old gossip, or a disk that was rolled back; in the second case the node must know.
		to := memberlist.Node{Name: node.Name, Addr: slices.Clone(node.Addr), Port: node.Port}
		m.post(to, message{Kind: outdated, From: m.options.Self.ID, To: id, Boot: seen.boot, Process: seen.process})
	}
	if err != nil {
		return err
	}
	own := m.clusterID()
	if own != "" && told.ClusterID != "" && own != told.ClusterID {
		m.members.update(id, func(o *member) { o.foreign = true })
		return fmt.Errorf("it belongs to cluster %s, but this node belongs to cluster %s, and clusters never merge; "+
			"remove it from KAI_DISCOVERY or use different KAI_CLUSTER names", told.ClusterID, own)
	}
	if err := m.options.checkRelease(id, node.Address(), told); err != nil {
		m.members.update(id, func(o *member) { o.foreign = true })
		// One stray node must not stop a node that has a link, or whose cluster is known to run without old nodes.
		settled := m.options.Current || m.standing.Load() == linked
		if told.ClusterID != "" && !settled && (own != "" || !m.over(told.ClusterID)) {
			m.fail(err)
		}
		return err
	}
	if settings := m.options.settings(); told.Settings != settings {
		m.members.update(id, func(o *member) { o.foreign = true })
		if own == "" && told.ClusterID != "" && !m.over(told.ClusterID) {
			m.fail(fmt.Errorf("membership: this node is configured with %s, but node %s at %s belongs to cluster "+
				"%s, which was bootstrapped with %s; these settings cannot change, so set %s",
				settings, id, node.Address(), told.ClusterID, told.Settings, told.Settings.variables()))
		}
		return fmt.Errorf("it is configured with %s, this node with %s: cluster-wide settings must be the same on all nodes", told.Settings, settings)
	}
	return nil
}

// NotifyJoin, NotifyUpdate and NotifyLeave follow NotifyAlive, in order.
func (d delegate) NotifyJoin(node *memberlist.Node) {
	d.NotifyUpdate(node)
	d.m.log.Info("node alive", logged(node)...)
}

// logged returns the attributes that identify a node in the log.
func logged(node *memberlist.Node) []any {
	attrs := []any{"node", node.Name, "addr", node.Address()}
	if told, _ := parseMeta(node.Meta); told.Name != "" {
		attrs = append(attrs, "node_name", told.Name)
	}
	return attrs
}

// NotifyUpdate is a change of what a node tells of itself.
func (d delegate) NotifyUpdate(node *memberlist.Node) {
	if told, err := parseMeta(node.Meta); err == nil {
		d.m.members.seen(node, told, time.Now())
	}
	if ring.NodeID(node.Name) == d.m.options.Self.ID {
		meta := string(node.Meta)
		d.m.told.Store(&meta)
	}
}

// NotifyLeave is a node that died or left.
func (d delegate) NotifyLeave(node *memberlist.Node) {
	last, _ := parseMeta(node.Meta)
	if d.m.members.left(ring.NodeID(node.Name), last.Leaving, time.Now()) {
		signal(d.m.wake)
	}
	if ring.NodeID(node.Name) == d.m.options.Self.ID {
		return // this node stops, and says so itself
	}
	if last.Leaving {
		d.m.log.Info("node left", logged(node)...)
	} else {
		d.m.log.Warn("node dead", logged(node)...)
	}
}

// NotifyConflict is one id at two addresses. Mostly a node has restarted at a new address before
// gossip has noticed the death of its old process: the new one is joined as soon as it does.
func (d delegate) NotifyConflict(existing, other *memberlist.Node) {
	was, err1 := parseMeta(existing.Meta)
	is, err2 := parseMeta(other.Meta)
	if err1 != nil || err2 != nil {
		return
	}
	id := ring.NodeID(other.Name)
	switch {
	case id == d.m.options.Self.ID: // see heardOfSelf
	case is.Boot == was.Boot:
		d.m.complain(id, other.Address(), fmt.Errorf("another process at %s has the same node id and boot count; "+
			"stop the one whose data directory is a copy", existing.Address()))
	case is.Boot > was.Boot:
		d.m.members.update(id, func(o *member) { o.moved = other.Address() })
	}
}
