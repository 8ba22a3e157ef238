package topology

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/message"
)

const (
	recoverTimeout     = 20 * time.Second
	recoverConcurrency = 16
	probeTimeout       = 2 * time.Second
)

// DataLossHint explains why a node does not vote after an unclean shutdown, and what to do.
const DataLossHint = "its machine stopped uncleanly with KAI_DURABILITY=interval, so it may have lost acknowledged " +
	"writes. If the other nodes serve all partitions, empty its data directory and start it as a new node. " +
	"Otherwise run kai recover --confirm NAME on every affected node, and only then restart them"

var (
	errNoSlot = errors.New("this node has no slot yet; use another node. If no running node has one, none of them " +
		"holds data: stop them, empty their data directories, and run kai backup seal --lost")
	errNotInformed = errors.New("not all live nodes have sent their partition configurations yet; retry shortly")
)

// lostPartition is a partition that has permanently lost its quorum.
type lostPartition struct {
	p    ring.Partition
	c    ring.Configuration
	loss placement.Loss
	next []ring.NodeID // its members after a recovery
}

// refusal says why the partition cannot be recovered now, or is empty.
func (l *lostPartition) refusal() string {
	switch {
	case len(l.loss.Awaited) > 0:
		return fmt.Sprintf("node %s has been down for less than KAI_REPLACE_AFTER and may come back", l.loss.Awaited[0])
	case len(l.next) == 0:
		return "no live node can hold it; start a new node"
	}
	return ""
}

// atRisk describes the data that a recovery may lose.
func (l *lostPartition) atRisk() string {
	switch {
	case len(l.loss.Survivors) == 0:
		return "all records"
	case !l.loss.Acknowledged:
		return "no acknowledged writes"
	}
	return "acknowledged writes and deletions that no survivor has"
}

func (l *lostPartition) row() console.LostPartition {
	return console.LostPartition{
		Partition: int(l.p), Epoch: l.c.Epoch, Generation: int(ring.Recoveries(l.c.Epoch)),
		Members: idStrings(l.c.Members), Next: idStrings(l.c.Next), New: idStrings(l.next),
		Survivors: idStrings(l.loss.Survivors), Gone: idStrings(l.loss.Gone), Awaited: idStrings(l.loss.Awaited),
		Loss: l.atRisk(), Refused: l.refusal(),
	}
}

func idStrings(ids []ring.NodeID) []string {
	var all []string
	for _, id := range ids {
		all = append(all, string(id))
	}
	return all
}

// liveness classifies nodes as of now. A node that is neither alive nor gone may still return.
func (t *Topology) liveness() (alive, gone func(ring.NodeID) bool) {
	now, seen := time.Now(), t.seen()
	up := map[ring.NodeID]bool{}
	for _, n := range seen.Look(now).Nodes {
		up[n.ID] = n.Alive
	}
	alive = func(id ring.NodeID) bool { return up[id] }
	gone = func(id ring.NodeID) bool { return !up[id] && now.Sub(seen.LastSeen(id)) >= t.o.ReplaceAfter }
	return alive, gone
}

// lost lists the partitions that cannot regain a quorum.
func (t *Topology) lost(current []ring.Configuration) (all []lostPartition) {
	if !t.HasSlot() {
		return nil
	}
	alive, gone := t.liveness()
	q := t.o.Founding.Quorum
	for p, c := range current {
		if loss, lost := placement.Lost(c, q, gone, alive); lost {
			next := loss.Survivors[:min(len(loss.Survivors), q.N)]
			all = append(all, lostPartition{p: ring.Partition(p), c: c, loss: loss, next: next})
		}
	}
	return all
}

// LostCount returns the number of partitions that Lost would list.
func (t *Topology) LostCount() int { return len(t.lost(cluster.Configurations(t.o.Table))) }

// assignOrphans gives each partition without survivors to a single live node. A node may still have records from an
// earlier membership, so two new members could disagree about the partition's contents.
func (t *Topology) assignOrphans(current []ring.Configuration, lost []lostPartition) {
	var candidates []ring.Weighted
	for _, n := range t.o.Membership.View().Nodes {
		if n.Alive && n.Slot >= 0 && !n.Draining {
			candidates = append(candidates, ring.Weighted{Node: n.Node, Weight: n.Weight})
		}
	}
	if len(lost) == 0 || len(candidates) == 0 {
		return
	}
	lists := t.seen().Lists(current, candidates)
	for i := range lost {
		if len(lost[i].next) == 0 {
			lost[i].next = lists[lost[i].p][:1]
		}
	}
}

func (t *Topology) emptyRecovery() console.Recovery {
	return console.Recovery{NodeID: string(t.o.Self), Cluster: t.o.Founding.Name, Partitions: []console.LostPartition{}}
}

// planRecovery returns the lost partitions, and a report with one row for each.
func (t *Topology) planRecovery(silent replicas.Set) ([]lostPartition, console.Recovery) {
	r, current := t.emptyRecovery(), cluster.Configurations(t.o.Table)
	// In this order, a partition that becomes lost meanwhile is counted twice instead of not at all.
	r.Pending, r.Awaited = t.pending(current, silent)
	lost := t.lost(current)
	t.assignOrphans(current, lost)
	for _, l := range lost {
		r.Partitions = append(r.Partitions, l.row())
	}
	return lost, r
}

// pending counts the partitions that have no quorum but are not lost yet. It also lists the nodes for which those
// partitions, or lost ones, are waiting. Silent nodes count as down.
func (t *Topology) pending(current []ring.Configuration, silent replicas.Set) (count int, nodes []console.AwaitedNode) {
	if !t.HasSlot() {
		return 0, nil
	}
	alive, gone := t.liveness()
	up := func(id ring.NodeID) bool { return alive(id) && !silent.Has(id) }
	down := func(id ring.NodeID) bool { return !up(id) }
	awaited := map[ring.NodeID]bool{}
	for _, c := range current {
		loss, unavailable := placement.Lost(c, t.o.Founding.Quorum, down, up)
		if !unavailable {
			continue
		}
		if _, lost := placement.Lost(c, t.o.Founding.Quorum, gone, alive); !lost {
			count++
		}
		for _, id := range slices.DeleteFunc(loss.Gone, gone) {
			awaited[id] = true
		}
	}
	for _, id := range slices.Sorted(maps.Keys(awaited)) {
		info, _ := t.o.Membership.View().Find(id)
		left := t.o.ReplaceAfter - time.Since(t.seen().LastSeen(id))
		nodes = append(nodes, console.AwaitedNode{
			ID: string(id), PeerAddr: cmp.Or(info.PeerAddr, t.seen().Forgotten(id).PeerAddr),
			SecondsLeft: max(1, int(math.Ceil(left.Seconds()))),
		})
	}
	return count, nodes
}

// silentNodes returns the holders that are alive in gossip but do not answer. Gossip can take longer than ReplaceAfter
// to declare the last of several nodes dead.
func (t *Topology) silentNodes(ctx context.Context) replicas.Set {
	if !t.HasSlot() {
		return nil
	}
	alive, _ := t.liveness()
	silent := replicas.Set{}
	for _, id := range replicas.Nodes(cluster.Configurations(t.o.Table)...) {
		if id != t.o.Self && alive(id) {
			silent[id] = true
		}
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	for id, reply := range replicas.AskEach(ctx, t.o.Peers, slices.Sorted(maps.Keys(silent)), t.probe()) {
		silent[id] = reply.Status == message.Unreachable || reply.Status == message.TimedOut
	}
	return silent
}

// probe returns a read that only a voter answers with OK.
func (t *Topology) probe() message.Request {
	return message.Request{
		Kind: message.ReadMany, Items: message.AppendItem(nil, message.Item{Key: []byte("key")}), Timeout: t.o.Timeout,
	}
}

// Lost reports what Recover would do, and changes nothing. It goes by gossip alone, and does not block.
func (t *Topology) Lost() console.Recovery { return t.preview(nil) }

func (t *Topology) preview(silent replicas.Set) console.Recovery {
	_, r := t.planRecovery(silent)
	if err := t.checkCanRecover(); err != nil {
		r.Refused = err.Error()
	}
	return r
}

// checkCanRecover fails if this node's configurations may be out of date.
func (t *Topology) checkCanRecover() error {
	switch {
	case !t.HasSlot():
		return errNoSlot
	case t.o.Store.Amnesia():
		return errors.New(DataLossHint)
	case !t.o.Replica.Healthy():
		return errors.New("this node's store has failed; follow the advice of kai doctor, or use another node")
	case !t.Informed():
		return errNotInformed
	}
	return nil
}

// Recover restarts each lost partition on its survivors. On a node that does not vote because of an
// unclean shutdown, it only restores the vote for the next start.
func (t *Topology) Recover(ctx context.Context) (console.Recovery, error) {
	if err := t.recovering.Acquire(ctx, 1); err != nil {
		return console.Recovery{}, err
	}
	defer t.recovering.Release(1)
	if t.o.Store.Amnesia() {
		return t.acceptDataLoss()
	}
	if err := t.checkCanRecover(); err != nil {
		return console.Recovery{}, err
	}
	slot, err := StoredSlot(t.o.Store, t.o.Founding, t.o.Self)
	if err != nil {
		return console.Recovery{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, recoverTimeout)
	defer cancel()
	lost, r := t.planRecovery(t.silentNodes(ctx))
	recoverable := func(l lostPartition) bool { return l.refusal() == "" }
	if slices.ContainsFunc(lost, recoverable) {
		if err := t.o.BeforeRecovery(ctx); err != nil {
			return console.Recovery{}, fmt.Errorf("nothing was recovered: %w", err)
		}
	}
	var group errgroup.Group
	group.SetLimit(recoverConcurrency)
	for i, l := range lost {
		if recoverable(l) {
			group.Go(func() error {
				r.Partitions[i] = t.recoverPartition(ctx, slot, l)
				return nil
			})
		}
	}
	_ = group.Wait() // failures are reported per partition
	// An earlier call may have recovered every partition and then failed at this step.
	if len(lost) > 0 || r.Pending == 0 && recoveries(cluster.Configurations(t.o.Table)).Partitions > 0 {
		t.restoreSlots(ctx)
	}
	return r, nil
}

func (t *Topology) recoverPartition(ctx context.Context, slot uint16, l lostPartition) console.LostPartition {
	row := l.row()
	c, err := t.mover.Recover(ctx, l.p, l.c, slot, l.loss.Survivors, l.next)
	if err != nil {
		row.Refused = err.Error()
		return row
	}
	row.Recovered, row.Epoch, row.Generation = true, c.Epoch, int(ring.Recoveries(c.Epoch))
	t.o.Logger.Warn("partition recovered in a new generation; data held only by the missing nodes is lost",
		"partition", l.p, "generation", row.Generation, "epoch", c.Epoch, "members", c.Members,
		"survivors", len(l.loss.Survivors), "gone", l.loss.Gone, "loss", row.Loss)
	return row
}

// acceptDataLoss lets this node vote after its next start. It cannot vote at once, because the configurations that it
// learned without a vote are not on its disk.
func (t *Topology) acceptDataLoss() (console.Recovery, error) {
	if !t.Informed() {
		return console.Recovery{}, errNotInformed
	}
	if t.peersHaveQuorums() {
		err := errors.New("the other nodes serve all partitions, and this node must not rejoin them: " + DataLossHint)
		return console.Recovery{}, err
	}
	if err := t.o.Store.Forgive(); err != nil {
		return console.Recovery{}, err
	}
	// Otherwise peers that restart first would replace this node, and lose the writes that only it has.
	t.o.Membership.SetDraining(false)
	t.o.Logger.Warn("this node will vote after a restart; writes from just before the unclean shutdown may be missing")
	r := t.emptyRecovery()
	r.Restart = true
	return r, nil
}

// peersHaveQuorums reports whether the other voting nodes form a quorum of every partition. Reachability is not
// enough: after a cluster-wide power loss no node votes.
func (t *Topology) peersHaveQuorums() bool {
	current := cluster.Configurations(t.o.Table)
	others := slices.DeleteFunc(replicas.Nodes(current...), func(id ring.NodeID) bool { return id == t.o.Self })
	voters := replicas.Succeeded(replicas.AskEach(context.Background(), t.o.Peers, others, t.probe()))
	return !slices.ContainsFunc(current, func(c ring.Configuration) bool {
		return !replicas.ReadWrite.MetJointly(t.o.Founding.Quorum, c, voters.Has)
	})
}
