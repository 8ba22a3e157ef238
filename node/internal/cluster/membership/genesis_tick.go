package membership

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"kai/node/internal/base/ring"
)

// tick says again what may have been lost, proposes when it is this node's turn, and complains
// when a person must act. live are the other live nodes; searched says that every known seed has
// been asked, so that no founded cluster within reach was overlooked.
func (g *genesis) tick(now time.Time, live []peer, searched bool) ([]outgoing, error) {
	g.now, g.blocked = now, false
	if g.state.Founded != nil {
		return nil, nil
	}
	live = g.withoutUnable(g.withoutSleepers(g.current(live)))
	out, exists := g.askFounded(live)
	if exists || g.state.Vote != nil {
		g.gathering.most = 0 // if that cluster fails, the wait for nodes starts again
	}
	var more []outgoing
	var err error
	switch {
	case g.own() != nil:
		more, err = g.pursue(live)
	case g.state.Vote != nil:
		more, err = g.waitFor(live)
	case !exists:
		more, err = g.maybePropose(live, searched)
	case g.ground != nil && g.ground.Provisional:
		g.say("waiting", slog.LevelWarn, "other nodes are resuming the cluster; this one joins once they have loaded it")
	}
	return append(out, more...), err
}

// current leaves out the nodes of clusters that are over: of the one that has ended, says the registry, and of all others, if the one that it has now is in sight.
func (g *genesis) current(live []peer) []peer {
	if g.ground == nil {
		return live
	}
	now := g.ground.Founded
	seen := now != nil && slices.ContainsFunc(live, func(p peer) bool { return p.ClusterID == now.ClusterID })
	return slices.DeleteFunc(live, func(p peer) bool {
		return p.ClusterID != "" && (p.ClusterID == g.ground.Ended || seen && p.ClusterID != now.ClusterID)
	})
}

// askFounded asks some of the founded nodes in sight for their founding, if they all have the same.
func (g *genesis) askFounded(live []peer) (out []outgoing, exists bool) {
	var ids []string
	for _, p := range live {
		if p.ClusterID == "" {
			continue
		}
		if !slices.Contains(ids, p.ClusterID) {
			ids = append(ids, p.ClusterID)
		}
		if len(out) < askAtOnce {
			out = append(out, g.send(p.Node.ID, message{Kind: ask})...)
		}
	}
	if len(ids) > 1 && g.ground != nil && g.ground.Provisional {
		return nil, true // rivals, of which the registry will admit one
	}
	if len(ids) > 1 {
		slices.Sort(ids)
		g.block("two clusters", "two clusters with the same name are reachable; "+
			"correct KAI_DISCOVERY or use different KAI_CLUSTER names", "cluster_ids", ids)
		return nil, true
	}
	return out, len(ids) == 1
}

// pursue asks for missing votes, and gives the proposal up when a node that has none stays away.
func (g *genesis) pursue(live []peer) ([]outgoing, error) {
	f := g.own()
	if g.claiming() {
		return g.decide()
	}
	proposal := message{Kind: propose, Proposer: g.self.ID, Founding: f}
	if g.state.Provisional {
		if proposal.Kind = proposeResume; !g.continues(f) {
			return g.abandon(FoundingState{}, "the bucket no longer offers this hibernation")
		}
	}
	if settingsOf(f) != g.settings || !g.state.Provisional && !g.fits(f) || f.Claimed != g.registered {
		return g.abandon(FoundingState{}, "this node's settings changed")
	}
	// An earlier release may have left a proposal of too few nodes on this disk. Only the registry knows the size.
	if g.registered && g.ground == nil {
		return nil, nil
	}
	if g.overfull(f.Nodes) {
		return g.abandon(FoundingState{}, "the cluster's data does not fit on its nodes")
	}
	var out []outgoing
	var missing []ring.NodeID
	for _, n := range f.Nodes {
		if g.votes[n.ID] {
			continue
		}
		missing = append(missing, n.ID)
		if slices.ContainsFunc(live, func(p peer) bool { return p.Node.ID == n.ID && g.matches(p) }) {
			delete(g.absent, n.ID)
			out = append(out, g.send(n.ID, proposal)...)
			continue
		}
		if g.absentTooLong(n.ID) {
			return g.abandon(FoundingState{}, "a listed node is unreachable")
		}
	}
	if len(missing) == 0 { // restarted, or alone
		return g.decide()
	}
	g.say("votes", slog.LevelInfo, "bootstrap is waiting for votes", "cluster_id", f.ClusterID, "nodes", missing)
	return out, nil
}

// waitFor asks the proposer how things stand. Its silence binds this node: the proposer may have
// founded the cluster, and the cluster may hold data.
func (g *genesis) waitFor(live []peer) ([]outgoing, error) {
	v := g.state.Vote
	switch {
	case slices.ContainsFunc(live, func(p peer) bool { return p.Node.ID == v.Proposer }):
		delete(g.absent, v.Proposer)
	case g.state.Provisional:
		if g.absentTooLong(v.Proposer) {
			return nil, fmt.Errorf("%w: node %s, which proposed it, is unreachable", ErrAbandoned, v.Proposer)
		}
	default:
		g.block("proposer",
			"bootstrap is blocked: this node voted for a proposer that is unreachable. "+
				"Restart the proposer with its data directory. Only if that is permanently lost, stop the listed "+
				"nodes that have not joined a cluster, empty their data directories (they hold no data yet) and "+
				"restart them",
			"proposer", v.Proposer, "cluster_id", v.Founding.ClusterID, "nodes", foundersOf(&v.Founding))
	}
	return g.query(), nil
}

// absentTooLong notes that a node is unreachable, and reports whether it has been for abandonAfter.
func (g *genesis) absentTooLong(id ring.NodeID) bool {
	if _, known := g.absent[id]; !known {
		g.absent[id] = g.now
	}
	return g.now.Sub(g.absent[id]) >= abandonAfter
}

// foundersOf lists the nodes of a founding.
func foundersOf(f *ring.Founding) (all []ring.NodeID) {
	for _, n := range f.Nodes {
		all = append(all, n.ID)
	}
	return all
}

// maybePropose proposes a founding when enough equal nodes are in sight and this one's id is the
// smallest of all.
func (g *genesis) maybePropose(live []peer, searched bool) ([]outgoing, error) {
	var ground Ground
	switch {
	case !g.registered:
	case g.ground == nil:
		g.say("waiting", slog.LevelWarn, "waiting for the bucket before bootstrapping the cluster")
		return nil, nil
	case g.ground.Founded != nil && !g.ground.Hibernated:
		if f := g.ground.Founded; !g.sighting.pending {
			g.block("waiting", "the bucket lists an existing cluster, but none of its nodes is reachable; "+
				"if one is running, correct KAI_DISCOVERY to join it, or stop it so that it hibernates; otherwise "+
				"start them. Give a separate cluster a KAI_CLUSTER of its own or a prefix in KAI_BACKUP_URL. "+
				"Only if all nodes are permanently lost, run: kai backup seal --lost",
				"cluster_id", f.ClusterID, "generation", f.Generation, "founders", foundersOf(f))
		}
		return nil, nil
	default:
		ground = *g.ground
	}
	nodes := []ring.Node{g.self}
	for _, p := range live {
		if g.matches(p) {
			nodes = append(nodes, p.Node)
		} else {
			g.block("expect", "a peer has different bootstrap settings; use the same on all nodes",
				"peer", p.Node.ID,
				"own_settings", g.settings.String(), "own_expect", g.expect, "peer_settings", p.Settings.String(), "peer_expect", p.Expect)
		}
	}
	slices.SortFunc(nodes, func(a, b ring.Node) int { return cmp.Compare(a.ID, b.ID) })
	chosen, provisional := g.choose(nodes)
	if g.lacksRoom(nodes, chosen) {
		return nil, nil
	}
	if !g.enough(len(nodes), g.crowded(chosen)) || !searched {
		g.say("waiting", slog.LevelInfo, "waiting for more nodes to bootstrap the cluster",
			"nodes", len(nodes), "expect", g.expect, "seeds_searched", searched)
		return nil, nil
	}
	if g.defers() || g.refusesEmpty(ground.Snapshot) {
		return nil, nil
	}
	if chosen[0].ID != g.self.ID || g.now.Before(g.quietUntil) {
		g.say("waiting", slog.LevelInfo, "waiting for the node with the lowest id to bootstrap the cluster",
			"node", chosen[0].ID)
		return nil, nil
	}
	f := ring.Founding{
		ClusterID: g.newID(), Generation: ground.Generation + 1, Claimed: g.registered, Snapshot: ground.Snapshot, Name: g.name, Quorum: g.settings.Quorum,
		Partitions: g.settings.Partitions, VNodes: g.settings.VNodes, Nodes: chosen,
	}
	vote := &Vote{Proposer: g.self.ID, Founding: f}
	if err := g.save(FoundingState{Vote: vote, Provisional: provisional}); err != nil {
		return nil, err
	}
	g.log.Info("bootstrap proposed", "cluster_id", f.ClusterID, "nodes", len(f.Nodes))
	return g.pursue(live)
}

// matches reports that p would found a cluster with the same settings.
func (g *genesis) matches(p peer) bool { return p.Settings == g.settings && p.Expect == g.expect }

// block reports an obstacle that only an operator can remove.
func (g *genesis) block(what, text string, args ...any) {
	g.blocked = true
	g.say(what, slog.LevelError, text, args...)
}

// say logs a message, at most once in sayEvery for each kind.
func (g *genesis) say(what string, level slog.Level, text string, args ...any) {
	if level >= slog.LevelWarn {
		full := text
		for i := 1; i < len(args); i += 2 {
			full += fmt.Sprintf(", %v %v", args[i-1], args[i])
		}
		g.trouble = &trouble{full, g.now}
	}
	if g.throttle.Allow(what, sayEvery) {
		g.log.Log(context.Background(), level, text, args...)
	}
}
