package admin

import (
	"context"
	"fmt"
	"time"

	"kai/node/internal/data/cluster"
	"kai/node/internal/data/topology"
	"kai/node/internal/ops/api"
	"kai/node/store"
)

const (
	// readyMark names the stored flag of a node that has been ready. An earlier start alone proves nothing: a new
	// node may have been restarted because it never became ready.
	readyMark = "ready"
	// linkGrace is how long a restarted node waits for quorums of all partitions while its links come up.
	linkGrace = 30 * time.Second
	// reminderInterval is how often the log repeats why the node is not fully ready. Alarms rely on it.
	reminderInterval = time.Minute
)

// Ready implements console.Source. A node is ready when it belongs to a cluster, votes, and reaches quorums. A new
// node also waits for the replicas that partitions lack.
func (a *Admin) Ready() (ready bool, reasons []string) {
	c := a.cluster.Load()
	if c == nil {
		reasons = []string{a.bootstrapProgress()}
		if _, founded := a.o.Membership.Founded(); !founded {
			reasons = a.appendGossipTrouble(reasons)
		}
		return false, reasons
	}
	reasons = a.localObstacles(c)
	ready = len(reasons) == 0
	if c.Unloaded != nil { // no other node could serve those partitions instead, so this one stays ready
		if reason := c.Unloaded(); reason != "" {
			reasons = append(reasons, reason)
		}
	}
	if missing := c.Unreachable(); missing > 0 {
		ready = ready && a.tolerates(c, missing)
		reasons = a.appendGossipTrouble(append(reasons,
			fmt.Sprintf("no quorum in reach for %d of %d partitions", missing, c.Founding.Partitions)))
		if addr := a.unreachablePeer(); addr != "" {
			reasons = append(reasons, "peer "+addr+
				" is alive in gossip but unreachable; check that its KAI_PEER_LISTEN port is open to this node")
		}
	}
	return ready, reasons
}

// tolerates reports whether the node counts as ready although it reaches no quorum of some partitions.
//
// A node that misses most partitions is probably cut off, and clients do better elsewhere. A few missing partitions
// are probably missing everywhere; if all nodes failed the check, a load balancer would also cut off the healthy ones.
// Two cases are stricter, so that a rollout stops. A new node needs every partition, or the rollout could terminate a
// partition's last replica. A restarted node must reach every live peer, since its new settings may be the cause.
func (a *Admin) tolerates(c *attachment, missing int) bool {
	if missing > c.Founding.Partitions/2 {
		return false
	}
	return a.wasReady.Load() || c.readyBefore && time.Since(c.at) >= linkGrace && a.unreachablePeer() == ""
}

// localObstacles lists the conditions of this node that make it unready.
func (a *Admin) localObstacles(c *attachment) (reasons []string) {
	if !c.Voting() {
		reason := "this node does not vote"
		if err := a.o.Store.Failure(); err != nil {
			reason += ": " + err.Error()
		} else if a.o.Store.Amnesia() {
			reason += ": " + topology.DataLossHint
		}
		reasons = append(reasons, reason)
	}
	if waiting := a.o.Store.Stats().Waiting; waiting >= store.DiskHangs {
		reasons = append(reasons, fmt.Sprintf("this node's disk has not responded for %s; check the device",
			waiting.Round(time.Second)))
	}
	switch a.o.SealState() {
	case api.SealQuiet, api.SealSet:
		reasons = append(reasons, "this node is sealed and refuses writes")
	case api.SealEnded:
		reasons = append(reasons, "this node's cluster has ended: its seal is in the bucket")
	}
	if a.o.Drain.Hibernating() && a.o.SealState() == api.SealOpen {
		reasons = append(reasons, "the cluster is hibernating; it resumes when enough old nodes or any empty node starts")
	}
	hasSlot := c.Topology.HasSlot()
	if !hasSlot { // it could not take over from a node that a rollout stops next
		reason := "this node has no slot in the cluster yet"
		if !c.Topology.Reachable() {
			reason += ": no other node reaches it at " + a.o.PeerAddr +
				"; check KAI_ADVERTISE, and that the KAI_PEER_LISTEN port is open"
		}
		reasons = append(reasons, reason)
	}
	if a.o.Drain.Stopping() {
		reasons = append(reasons, "this node is stopping")
	} else if reason := c.Topology.Lacking(); reason != "" && hasSlot {
		reasons = append(reasons, reason)
	}
	return reasons
}

// AwaitReplicas runs the check that keeps a new node unready while partitions lack replicas. Call it once, after
// Attach. It returns nil.
func (a *Admin) AwaitReplicas(ctx context.Context) error {
	c := a.cluster.Load()
	c.Topology.AwaitReplicas(ctx, c.readyBefore, a.o.Drain.Census)
	return nil
}

func (a *Admin) appendGossipTrouble(reasons []string) []string {
	if trouble := a.o.Membership.Trouble(); trouble != "" {
		return append(reasons, trouble)
	}
	return reasons
}

// unreachablePeer returns the address of a node that has a slot and is alive in gossip but whose link is down.
func (a *Admin) unreachablePeer() string {
	down := map[string]bool{}
	for _, link := range a.o.Links() {
		down[link.Node] = !link.Up
	}
	for _, info := range a.o.Membership.View().Nodes {
		if info.Alive && info.Slot >= 0 && down[string(info.ID)] {
			return info.PeerAddr
		}
	}
	return ""
}

// WasReady reports whether the node has been ready since it started.
func (a *Admin) WasReady() bool { return a.wasReady.Load() }

// WatchReadiness logs changes of readiness, and records the first time that the node is ready, until ctx ends.
func (a *Admin) WatchReadiness(ctx context.Context) error {
	began := time.Now()
	last := loggedReadiness{at: began}
	for interval := 20 * time.Millisecond; cluster.Sleep(ctx, interval); {
		if last = a.logReadiness(last); last.ready && !a.wasReady.Swap(true) {
			interval = time.Second
			// If this write fails, the next start merely waits for all quorums.
			a.o.Store.PutMeta(readyMark, []byte{1}, cluster.CommitFunc(func(error) {}))
			if a.o.OnReady != nil {
				a.o.OnReady()
			}
		} else if !a.WasReady() && time.Since(began) > linkGrace {
			interval = 200 * time.Millisecond // it may wait for hours of transfers
		}
	}
	return nil
}

type loggedReadiness struct {
	ready, fully bool
	at           time.Time
}

func (a *Admin) logReadiness(last loggedReadiness) loggedReadiness {
	ready, reasons := a.Ready()
	now := loggedReadiness{ready, ready && len(reasons) == 0, time.Now()}
	switch same := now.ready == last.ready && now.fully == last.fully; {
	case a.o.Drain.Stopping() || same && (now.fully || now.at.Sub(last.at) < reminderInterval):
		now.at = last.at
	case now.fully:
		a.o.Logger.Info("node is ready")
	case ready:
		a.o.Logger.Warn("node is ready, but some partitions are unavailable", "reasons", reasons)
	case last.ready:
		a.o.Logger.Warn("node is no longer ready", "reasons", reasons)
	default:
		a.o.Logger.Warn("node is still not ready", "reasons", reasons)
	}
	return now
}
