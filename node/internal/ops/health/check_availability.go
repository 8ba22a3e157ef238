package health

import (
	"fmt"
	"slices"
	"strings"

	"kai/node/console"
	"kai/node/internal/lifecycle"
)

// checkCluster covers the states in which a cluster does not serve by design.
func checkCluster(a *assessment) outcome {
	if a.flagLost() {
		return outcome{}
	}
	loading := a.reportsWhere(func(r *Report) bool { return r.Loading })
	if !a.open() && !slices.Contains(ids(loading), a.Status.NodeID) {
		a.note("not_bootstrapped", console.SeverityCritical, "The cluster is not bootstrapped yet",
			"Start KAI_BOOTSTRAP_EXPECT nodes with the same KAI_CLUSTER. If they run, check KAI_DISCOVERY and that "+
				"the gossip port is open for TCP and UDP. `kai status` shows what else this node waits for.",
			a.Status.Reasons...)
		return outcome{}
	}
	severity := console.SeverityInfo // checkPartitions reports the replicas that are missing meanwhile
	if !a.open() {
		severity = console.SeverityCritical
		if len(a.reportsWhere(func(r *Report) bool { return r.Ready && r.NoQuorum == 0 })) > 0 {
			severity = console.SeverityError
		}
	}
	a.flag(a.reportsWhere(func(r *Report) bool { return r.Refused }), problem{
		id: "cannot_join", severity: severity, cause: true, detail: reasons,
		one: "cannot join without its bucket", many: "cannot join without their bucket",
		fix: "Correct KAI_BACKUP_URL, or the access to that bucket. The node's log has the bucket's error.",
	})
	a.flag(a.reportsWhere(unconfirmed), problem{
		id: "loading", severity: severity, cause: true, detail: reasons,
		one: "waits for its bucket", many: "wait for their bucket",
		fix: "Restore the access to the bucket in KAI_BACKUP_URL. Only if no other cluster has replaced this one, " +
			"run `kai recover --confirm CLUSTER --without-bucket` on these nodes instead.",
	})
	a.flag(a.reportsWhere(func(r *Report) bool { return r.Loading && !r.Refused && !unconfirmed(r) }), problem{
		id: "loading", severity: severity, one: "is loading a snapshot", many: "are loading a snapshot", cause: true,
		fix:    "Wait for the load to finish. If it makes no progress, check the nodes' logs and their bucket access.",
		detail: reasons,
	})
	a.closed("ended", "has ended",
		"Stop these nodes, unless an unattended recovery is waiting for their data. Nodes with empty data "+
			"directories start the next generation from the bucket.",
		func(n *Node) bool { return n.is(lifecycle.Sealed) && n.Report.Seal == console.SealEnded })
	a.closed("hibernating", "is hibernating",
		"Start the stopped nodes again, or start empty ones. The cluster then resumes by itself.",
		func(n *Node) bool { return n.is(lifecycle.Hibernating) })
	a.closed("sealed", "is sealed and refuses writes",
		"Let `kai backup seal` finish, or resume writes with `kai backup seal --undo`.",
		func(n *Node) bool { return n.is(lifecycle.Sealed) && n.Report.Seal != console.SealEnded })
	return passed("bootstrapped with quorum %s", a.Status.Cluster.Quorum)
}

// closed reports the nodes that refuse writes on purpose. The cluster is unavailable if no other node takes them.
func (a *assessment) closed(id, state, fix string, match func(*Node) bool) {
	nodes := a.nodesWhere(match)
	open := func(n *Node) bool { return !n.is(lifecycle.Sealed) && !n.is(lifecycle.Hibernating) }
	if len(nodes) > 0 && !slices.ContainsFunc(a.reporting, open) {
		a.add(finding{cause: true, Finding: console.Finding{
			ID: id, Severity: console.SeverityCritical, Summary: "The cluster " + state, Fix: fix, Nodes: ids(nodes),
		}})
		return
	}
	a.flag(nodes, problem{
		id: id, severity: console.SeverityError, fix: fix, cause: true,
		one: "refuses writes (" + id + ")", many: "refuse writes (" + id + ")",
	})
}

func unconfirmed(r *Report) bool {
	return r.Loading && strings.Contains(strings.Join(r.Reasons, "\n"), lifecycle.Unconfirmed) ||
		slices.Contains(r.Reasons, lifecycle.BucketAwaited)
}

func reasons(n *Node) string { return strings.Join(n.Report.Reasons, "; ") }

// singleNode reports whether the cluster is one node by choice, and not what is left of a larger one.
func (a *assessment) singleNode() bool {
	holders := a.nodesWhere(func(n *Node) bool { return n.Alive || n.Partitions > 0 })
	return len(holders) == 1 && a.BootstrapExpect <= 1 && a.Status.Recoveries.Partitions == 0
}

func checkPartitions(a *assessment) outcome {
	a.flagUnloaded()
	a.flagDamage()
	if !a.open() {
		return notOpen
	}
	total := a.Status.Cluster.Partitions
	some := func(n int, one, many string) string {
		if n == total && n > 1 {
			return fmt.Sprintf("All %d partitions %s", n, many)
		}
		return fmt.Sprintf("%d of %s %s", n, count(total, "partition"), choose(n, one, many))
	}
	symptom := func(id, severity, summary, fix string, details ...string) {
		a.add(finding{symptom: true, Finding: console.Finding{
			ID: id, Severity: severity, Summary: summary, Fix: fix, Details: details,
		}})
	}
	const askAnother = "Run `kai doctor` on another node to see whether only this one is cut off."
	// The node's other reasons may show that it is the one at fault, for example with a wrong secret.
	ownReasons := slices.DeleteFunc(slices.Clone(a.Status.Reasons), func(reason string) bool {
		return strings.HasPrefix(reason, "no quorum in reach") || reason == a.ownReport().LossAdvice
	})
	// Status.Lost goes by gossip alone. A partition whose replicas answer over their links is not lost.
	lost := min(a.Status.Lost, a.partitions[noQuorum])
	if lost > 0 {
		a.add(finding{symptom: true, ownFix: true, Finding: console.Finding{
			ID: "quorum_lost", Severity: console.SeverityCritical, Details: ownReasons,
			Summary: some(lost, "has", "have") + " had no quorum for longer than KAI_REPLACE_AFTER",
			Fix: "Restart the missing nodes on their disks, which loses no data. If they are running, repair the " +
				"network. " + askAnother + " Only if the disks are gone for good, run `kai recover`.",
		}})
	}
	// A single node has no replica to bring back: flagDamage has the advice for its damage.
	if n := a.partitions[noQuorum]; n > lost && (!a.singleNode() || a.ownReport().Damage == nil) {
		symptom("no_quorum", console.SeverityCritical, some(n, "has", "have")+" no quorum",
			"Bring their replicas back; until then, reads and writes of their keys fail. "+askAnother, ownReasons...)
	}
	if n := a.partitions[readOnly]; n > 0 {
		symptom("no_write_quorum", console.SeverityCritical, some(n, "refuses", "refuse")+" writes",
			"Too few of their replicas can store writes. Resolve the other findings.")
	}
	switch n, live := a.partitions[underReplicated], len(a.alive()); {
	case a.singleNode():
		severity := console.SeverityWarning
		fix := fmt.Sprintf("This suits development. For redundancy, add nodes until there are %d, with KAI_QUORUM=%s "+
			"and a KAI_DISCOVERY that finds this node.", a.Quorum.N, a.Quorum)
		if a.Quorum.N == 1 {
			severity = console.SeverityInfo
			fix = "This suits development. KAI_QUORUM cannot change, so redundancy needs a new cluster of three " +
				"nodes with KAI_QUORUM=3:2:2, KAI_BOOTSTRAP_EXPECT=3 and KAI_DISCOVERY. Stop the clients, run " +
				"`kai export FILE` here, and `kai import FILE` there."
		}
		a.note("single_node", severity, "The cluster is a single node, so every key has one copy", fix)
	case n > 0:
		fix := "Bring the missing replicas back, or wait for other nodes to take them over; " +
			"`kai ring` shows the progress."
		summary := some(n, "is", "are") + " under-replicated"
		down := a.nodesWhere(func(n *Node) bool { return !n.Alive && n.Partitions > 0 })
		if live+len(down) < a.Quorum.N {
			fix = fmt.Sprintf("Run at least %d nodes, as KAI_QUORUM=%s requires. The cluster has %s.",
				a.Quorum.N, a.Quorum, count(live, "live node"))
		}
		symptom("under_replicated", console.SeverityError, summary, fix)
	}
	if n := a.Status.Moving; n > 0 {
		a.note("rebalancing", console.SeverityInfo, some(n, "is", "are")+" moving to other nodes",
			"No action is needed. `kai ring` shows the progress.")
	}
	if progress := a.loadProgress(); progress != "" {
		return passed("%s in service; %s", count(total, "partition"), progress)
	}
	if a.singleNode() {
		return passed("%s on one node", count(total, "partition"))
	}
	return passed("%s with %s each", count(total, "partition"), count(a.Quorum.N, "replica"))
}

func checkNodes(a *assessment) outcome {
	a.checkAbsentNodes()
	a.flag(a.nodesWhere(func(n *Node) bool { return n.Silent == console.SilentTimeout }), problem{
		id: "node_silent", severity: console.SeverityWarning, one: "did not report in time", detail: address,
		fix: "Run `kai doctor` again. If it persists, check the CPU, memory and network of these nodes.",
	})
	abstains := func(r *Report) bool { return !r.Voting && !r.Loading && !r.Hibernating && r.DiskFailure == "" }
	a.flag(a.reportsWhere(abstains), problem{
		id: "not_voting", severity: console.SeverityError, one: "does not vote", many: "do not vote", cause: true,
		fix: "Follow the reason that the node gives, and see docs/disaster-recovery.md.", detail: reasons,
	})
	socketLost := func(r *Report) bool { return strings.Contains(strings.Join(r.Reasons, "\n"), lifecycle.SocketLost) }
	a.flag(a.reportsWhere(socketLost), problem{
		id: "socket_lost", severity: console.SeverityError, cause: true, detail: reasons,
		one: "has lost its Unix socket", many: "have lost their Unix sockets",
		fix: "Make the path available again, as the node's reason says.",
	})
	if a.partitions[noQuorum] == 0 { // otherwise all nodes are likely to say so
		cutOff := func(n *Node) bool { return n.Report != nil && n.Report.NoQuorum > 0 && n.Slot >= 0 }
		a.flag(a.nodesWhere(cutOff), problem{
			id: "node_cut_off", severity: console.SeverityError, detail: reasons,
			one: "reaches no quorum for some partitions", many: "reach no quorum for some partitions",
			fix: "Check the network, and that the KAI_PEER_LISTEN port is open between all nodes.",
		})
	}
	a.checkLinks()
	a.flagSlow()
	a.flag(a.nodesWhere(func(n *Node) bool { return n.State == console.NodeDead && n.Report != nil }), problem{
		id: "gossip_down", severity: console.SeverityWarning,
		detail: func(n *Node) string { return "gossip address " + n.GossipAddr },
		one:    "answers, but gossip reports it dead", many: "answer, but gossip reports them dead",
		fix: "If that is not the node's address, correct KAI_ADVERTISE or its DNS record. Otherwise check that the " +
			"KAI_GOSSIP_LISTEN port is open between all nodes for TCP and UDP, and that they have the same cluster " +
			"secret or gossip key. After KAI_REPLACE_AFTER, such nodes lose their partitions to any spare ones.",
	})
	a.flagState(lifecycle.Joining, reasons)
	a.flagState(lifecycle.Resuming, reasons)
	a.flagState(lifecycle.Stopping, func(n *Node) string { return n.Report.Lifecycle.Reason })
	// Gossip shows a drain also for a node that is stopping or gives no report.
	a.flag(a.nodesWhere(func(n *Node) bool { return n.Draining }), problem{
		id: "draining", severity: console.SeverityInfo, one: "is draining", many: "are draining",
		detail: func(n *Node) string { return "holds " + count(n.Partitions, "partition") },
	})
	return passed("%s up", count(len(a.alive()), "node"))
}

// flagState notes the nodes in a state that passes by itself. checkCluster reports those that load a snapshot.
func (a *assessment) flagState(state lifecycle.State, detail func(*Node) string) {
	name := string(state)
	a.flag(a.nodesWhere(func(n *Node) bool { return n.is(state) && !n.Report.Loading }), problem{
		id: name, severity: console.SeverityInfo, one: "is " + name, many: "are " + name, detail: detail,
	})
}

// checkAbsentNodes reports nodes without a link. They harm the cluster only while they hold partitions.
func (a *assessment) checkAbsentNodes() {
	absent := func(silent string, left, holds bool) []*Node {
		return a.nodesWhere(func(n *Node) bool {
			return n.Silent == silent && (n.State == console.NodeLeft) == left && (n.Partitions > 0) == holds
		})
	}
	takeover := fmt.Sprintf("After KAI_REPLACE_AFTER (%s), spare or new nodes take over the partitions that still "+
		"have a quorum.", span(a.ReplaceAfter))
	a.flag(absent(console.SilentDown, false, true), problem{
		id: "node_down", severity: console.SeverityError, one: "is down", many: "are down", cause: true,
		detail: address,
		fix:    "Restart the failed nodes on their disks, or repair the network. " + takeover,
	})
	unreachable := problem{
		id: "node_unreachable", severity: console.SeverityError, one: "is unreachable", many: "are unreachable",
		cause: true, detail: a.linkDetail,
		fix: "Restart stopped nodes on their disks. If they run, check that their KAI_PEER_LISTEN port is open to " +
			"this node, and that they have the same cluster secret or authority, if any.",
	}
	a.flag(absent(console.SilentUnreachable, false, true), unreachable)
	a.flag(absent(console.SilentDown, true, true), problem{
		id: "node_stopped", severity: console.SeverityWarning, cause: true, detail: address,
		one: "was shut down and still holds partitions", many: "were shut down and still hold partitions",
		fix: "Start the stopped nodes again. " + takeover,
	})
	unreachable.id, unreachable.severity, unreachable.cause = "spare_unreachable", console.SeverityWarning, false
	unreachable.one, unreachable.many = "without partitions is unreachable", "without partitions are unreachable"
	a.flag(absent(console.SilentUnreachable, false, false), unreachable)
	a.flag(absent(console.SilentDown, false, false), problem{
		id: "node_replaced", severity: console.SeverityInfo, detail: address,
		one: "is down and holds no partitions", many: "are down and hold no partitions",
	})
}

// checkLinks reports broken links between nodes that the answering node can both reach.
func (a *assessment) checkLinks() {
	reachable := map[string]*Node{}
	for _, n := range a.reporting {
		reachable[n.ID] = n
	}
	broken := func(n *Node) string {
		var peers []string
		for _, id := range n.Report.DownLinks {
			if peer := reachable[id]; peer != nil {
				peers = append(peers, peer.label())
			}
		}
		return strings.Join(peers, ", ")
	}
	a.flag(a.nodesWhere(func(n *Node) bool { return n.Report != nil && broken(n) != "" }), problem{
		id: "link_down", severity: console.SeverityWarning, one: "cannot reach some live nodes",
		detail: func(n *Node) string { return "no link to " + broken(n) },
		fix:    "Check the network, and that the KAI_PEER_LISTEN port is open between all nodes.",
	})
}

// linkDetail adds to a node's address why the link to it is down, such as a refused handshake.
func (a *assessment) linkDetail(n *Node) string {
	for _, l := range a.Status.Links {
		if l.Node == n.ID && l.Detail != "" {
			return address(n) + ", " + l.Detail
		}
	}
	return address(n)
}

func address(n *Node) string {
	if n.PeerAddr == "" {
		return "not seen since this node started"
	}
	return "peer address " + n.PeerAddr
}
