package placement

import (
	"slices"
	"time"

	"kai/node/internal/base/invariant"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/record"
)

// checkDecided asserts that an epoch has one configuration, and that chosen can follow the one before: a move begins
// with the old members (invariant 1), and ends with the new ones or is undone (invariant 9).
func (m *Mover) checkDecided(p ring.Partition, chosen ring.Configuration) {
	c := m.o.Configuration(p)
	invariant.Check(c.Epoch != chosen.Epoch || c.Equal(chosen),
		"placement: partition %d has two configurations of one epoch: %v and %v", p, c, chosen)
	begins := len(c.Next) == 0 && len(chosen.Next) > 0 && slices.Equal(chosen.Members, c.Members)
	ends := len(c.Next) > 0 && len(chosen.Next) == 0 &&
		(slices.Equal(chosen.Members, c.Next) || slices.Equal(chosen.Members, c.Members))
	invariant.Check(c.Epoch+1 != chosen.Epoch || begins || ends,
		"placement invariants 1 and 9: in partition %d, %v cannot follow %v", p, chosen, c)
}

// checkLearner asserts invariant 3: only new members learn.
func (m *Mover) checkLearner(p ring.Partition, c ring.Configuration) {
	invariant.Check(slices.Contains(c.Next, m.o.Self) && !slices.Contains(c.Members, m.o.Self),
		"placement invariant 3: %s learns records of partition %d, but is not new in %v", m.o.Self, p, c)
}

// checkSources asserts invariants 1 and 4: a pull covers a read and a write quorum of the old members.
func (m *Mover) checkSources(p ring.Partition, c ring.Configuration, from []ring.NodeID) {
	pulled := func(id ring.NodeID) bool { return slices.Contains(from, id) }
	invariant.Check(replicas.ReadWrite.Met(m.o.Quorum, c.Members, pulled),
		"placement invariant 4: partition %d at %v is pulled from %v only", p, c, from)
}

// checkLacking asserts invariant 6: when c ends, at most n-W of the new members lack a chosen state. Those that have
// not pulled may, but no more of them than could before.
func (m *Mover) checkLacking(p ring.Partition, c ring.Configuration) {
	q := m.o.Quorum
	spare := func(members []ring.NodeID) int { return len(members) - replicas.Write.Size(q, len(members)) }
	unpulled := replicas.Count(c.Next, func(id ring.NodeID) bool { return !needsPull(c, id, q) })
	invariant.Check(min(unpulled, spare(c.Members)) <= spare(c.Next),
		"placement invariant 6: partition %d ends %v although %d members have not pulled", p, c, unpulled)
}

// checkCut asserts invariant 7: a snapshot's cut is not before the purge fence. A zero cut is unknown.
func checkCut(p ring.Partition, cut time.Time, purged record.Ballot) {
	invariant.Check(cut.IsZero() || purged.IsZero() || !cut.Before(purged.Stamp.Time()),
		"placement invariant 7: partition %d loads a snapshot of %v, but was purged up to %v",
		p, cut, purged.Stamp.Time())
}

// checkPlan asserts invariant 11: no optional move costs a live replica or precedes a repair.
func (r roster) checkPlan(lists [][]ring.NodeID, current []ring.Configuration) {
	waiting := slices.DeleteFunc(slices.Clone(current), func(c ring.Configuration) bool { return !r.awaitsRepair(c) })
	for p, list := range lists {
		members := current[p].Members
		if len(current[p].Next) > 0 || len(members) > r.quorum.N {
			continue
		}
		dropped := without(members, list)
		invariant.Check(replicas.Count(list, r.sound) >= replicas.Count(members, r.sound),
			"placement invariant 11: partition %d has fewer live replicas on %v than on %v", p, list, members)
		if !slices.ContainsFunc(dropped, r.sound) {
			continue
		}
		invariant.Check(!slices.ContainsFunc(members, r.down) && len(list) == len(members),
			"placement invariant 11: partition %d gives up a live replica before its repair: %v to %v",
			p, members, list)
		for _, id := range without(list, members) {
			couldRepair := func(c ring.Configuration) bool { return !slices.Contains(c.Members, id) }
			invariant.Check(slices.ContainsFunc(dropped, r.full.Has) || !slices.ContainsFunc(waiting, couldRepair),
				"placement invariant 11: %s takes partition %d before those of a member that is down", id, p)
		}
	}
}
