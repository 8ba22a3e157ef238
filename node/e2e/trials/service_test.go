//go:build linux && (amd64 || arm64)

package trials

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"time"

	"kai/node/console"
	"kai/node/internal/test/rig"
)

// serviceLimit is how long a healthy quorum may serve none of the keys that it still owes.
const serviceLimit = 60 * time.Second

// vacancy is a member that all the others knew to be dead before its replacement started.
type vacancy struct {
	dead      string
	known     []string // the nodes of that time; any other is a replacement
	survivors []*member
}

// quorumView decides whether the cluster owes its clients service. It names nodes by their IDs.
type quorumView struct {
	replicas, quorum int
	// sets has the members of each partition, and also the next members of each one that moves.
	sets    [][]string
	healthy []string
	vacancy vacancy
}

// owed reports whether every partition has a healthy quorum, or would have one if Kai had placed it well.
func (v quorumView) owed() bool {
	return len(v.sets) > 0 && !slices.ContainsFunc(v.sets, func(set []string) bool { return !v.couldServe(set) })
}

func (v quorumView) couldServe(set []string) bool {
	failed := slices.DeleteFunc(slices.Clone(set), func(id string) bool { return slices.Contains(v.healthy, id) })
	if len(set) < v.replicas {
		return len(set) > 0 && len(failed) == 0
	}
	// A replacement belongs in the dead member's place. If Kai has given it a live member's instead, that is no excuse.
	faults := len(failed)
	isReplacement := func(id string) bool { return !slices.Contains(v.vacancy.known, id) }
	if slices.Contains(failed, v.vacancy.dead) && slices.ContainsFunc(failed, isReplacement) {
		faults--
	}
	return len(set)-faults >= v.quorum
}

func replicaSets(o console.Ownership) (sets [][]string) {
	for p := range o.Partitions {
		var set []string
		for i := range o.Replicas {
			if index := binary.LittleEndian.Uint16(o.Owners[2*(p*o.Replicas+i):]); index != math.MaxUint16 {
				set = append(set, o.Nodes[index])
			}
		}
		sets = append(sets, set)
	}
	for _, move := range o.Moves {
		var set []string
		for _, index := range move.To {
			set = append(set, o.Nodes[index])
		}
		sets = append(sets, set)
	}
	return sets
}

// undisturbed returns the members that run, and have been neither paused nor told to stop.
func (tr *trial) undisturbed() []*member {
	return slices.DeleteFunc(tr.present(), func(m *member) (disturbed bool) {
		m.locked(func() { disturbed = m.current == nil || m.signalled })
		return disturbed || slices.Contains(tr.paused, m)
	})
}

// obliged returns the members through which every key must be served now. Health is what the trial has done to a
// node, and not what Kai thinks of it. The placement is that of all healthy members together, since any may lag.
func (tr *trial) obliged() (members []*member) {
	view := quorumView{vacancy: tr.vacancy}
	if slices.ContainsFunc(tr.vacancy.survivors, func(m *member) bool { return m.faulty.Load() }) {
		view.vacancy = vacancy{} // a failed disk gives up its replicas at once
	}
	for _, m := range tr.undisturbed() {
		var status console.Status
		var ownership console.Ownership
		if m.faulty.Load() || tr.isFull(m) || m.CallAdmin("GET", "/api/status", &status) != nil ||
			m.CallAdmin("GET", "/api/ring/ownership", &ownership) != nil || ownership.Partitions == 0 {
			continue
		}
		switch status.Lifecycle.State {
		case "sealed", "hibernating":
			return nil
		case "stopping":
			continue
		}
		var read, write int
		if _, err := fmt.Sscanf(status.Cluster.Quorum, "%d:%d:%d", &view.replicas, &read, &write); err != nil {
			continue // it had no cluster yet
		}
		sets := replicaSets(ownership)
		view.quorum = max(read, write)
		view.sets, view.healthy = append(view.sets, sets...), append(view.healthy, status.NodeID)
		if status.Lifecycle.State == "serving" || slices.Contains(slices.Concat(sets...), status.NodeID) {
			members = append(members, m)
		}
	}
	if !view.owed() {
		return nil
	}
	return members
}

// requireService keeps the nodes' present faults in place until each healthy member has served reads and writes. It
// returns as soon as a partition has no healthy quorum.
func (tr *trial) requireService() { tr.requireServiceWithin(serviceLimit) }

// requireServiceWithin is requireService with another limit on the time without progress.
func (tr *trial) requireServiceWithin(limit time.Duration) {
	members := tr.obliged()
	if len(members) == 0 || !tr.upgraded.Load() {
		tr.logf("no service is owed")
		return
	}
	defer tr.attend()()
	unserved, why := map[*member][]rig.Command{}, ""
	for _, m := range members {
		unserved[m] = serviceProbes()
	}
	attempt := func() (left int) {
		obliged := tr.obliged()
		members = slices.DeleteFunc(members, func(m *member) bool { return !slices.Contains(obliged, m) })
		for _, m := range members {
			var reason string
			unserved[m], reason = tryThrough(m, unserved[m])
			if len(unserved[m]) > 0 {
				left, why = left+len(unserved[m]), fmt.Sprintf("node %s answers: %s", m.Name, reason)
			}
		}
		return left
	}
	if attempt() > 0 {
		defer tr.calm()() // a link or the bucket may be the cause
		if left := whileProgressing(limit, attempt); left > 0 && len(tr.obliged()) > 0 {
			tr.giveUp(ruleAvailable, "%d requests have failed for %v; %s; kai doctor says:\n%.1500s", left,
				limit, why, tr.kai("doctor", "--admin", members[0].Admin()).stdout)
		}
	}
	tr.logf("%d nodes owe service, and have given it", len(members))
}

// serviceProbes returns writes to many partitions, and reads of the keys that clients write most.
func serviceProbes() (probes []rig.Command) {
	for i := range 30 {
		probes = append(probes, rig.Command{Verb: "get", Key: trialKey("ledger", i)},
			rig.Command{Verb: "set", Key: fmt.Sprint("probe:", i), Value: "served"})
	}
	return probes
}

// tryThrough sends commands to a member, and returns those that have failed with the first reason.
func tryThrough(m *member, commands []rig.Command) (failed []rig.Command, why string) {
	if len(commands) == 0 {
		return nil, ""
	}
	cl, err := rig.Dial(m.Client())
	if err != nil {
		return commands, err.Error()
	}
	defer cl.Close()
	defer time.AfterFunc(trialPatience, cl.Close).Stop() // each command may wait for its timeout in turn
	// An error also reaches each command that is left.
	_ = cl.Exchange(rig.TextProtocol, commands, trialPatience, func(i int, r rig.Reply) {
		if r.Fate != rig.Definite {
			failed, why = append(failed, commands[i]), cmp.Or(why, r.Why)
		}
	})
	return failed, why
}

// whileProgressing repeats an attempt until it leaves nothing to do, or has made no progress for the limit. It returns
// what is left. It gives up only after several attempts, so that a stall of the machine cannot use up the limit.
func whileProgressing(limit time.Duration, attempt func() (left int)) int {
	const leastAttempts = 4
	least, since, vain := math.MaxInt, time.Now(), 0
	for ; ; time.Sleep(500 * time.Millisecond) {
		overdue := time.Since(since) > limit
		left := attempt()
		vain++
		switch {
		case left == 0:
			return 0
		case left < least:
			least, since, vain = left, time.Now(), 0
		case overdue && vain >= leastAttempts:
			return left
		}
	}
}

// awaitDeath waits until every running member reports a node as down. That node and one that starts from now on count
// as a single fault, until the cluster is whole again or a survivor is harmed. Links must work meanwhile.
func (tr *trial) awaitDeath(id string) {
	defer tr.calm()()
	var known []string
	unaware := func(m *member) bool {
		var status console.Status
		err := m.CallAdmin("GET", "/api/status", &status)
		for _, n := range status.Nodes {
			if !slices.Contains(known, n.ID) {
				known = append(known, n.ID)
			}
		}
		alive := func(n console.Node) bool { return n.ID == id && n.Alive }
		return err != nil || slices.ContainsFunc(status.Nodes, alive)
	}
	if rig.Within(rig.Slow, func() bool { return !slices.ContainsFunc(tr.undisturbed(), unaware) }) {
		tr.vacancy = vacancy{dead: id, known: append(known, id), survivors: tr.undisturbed()}
	}
}
