package fleet

import (
	"testing"
	"time"

	"kai/node/internal/test/mutant"
)

// beginsWith selects the plans that begin with an episode.
func beginsWith(episode string) func(Plan) bool {
	return func(p Plan) bool { return p.Episodes[0].Name == episode }
}

// hibernates selects the plans that begin with a hibernation that is certain to succeed.
func hibernates(p Plan) bool { return p.Hibernate && p.Episodes[0] == Episode{Name: "scale to zero"} }

// Each of these mutants brings back a fault that a release has had.
var planMutants = []struct {
	name  string
	edits []string
	// symptom is part of the violation that it must cause in a plan that suits it.
	symptom string
	suits   func(Plan) bool
}{{
	name: "writes hold purging back", edits: []string{"replica.LateRecords"}, symptom: "more records",
	suits: func(p Plan) bool { return p.BackupInterval == time.Minute && beginsWith("sessions")(p) },
}, {
	name: "a new node is ready at once", edits: []string{"topology.Supply"}, symptom: errQuorumLost.Error(),
	suits: func(p Plan) bool { return p.ReplaceAfter > time.Minute && beginsWith("lose one")(p) },
}, {
	name: "a member that has left is awaited", edits: []string{"placement.Replace"},
	symptom: "although it had stopped in order", suits: beginsWith("terminate first"),
}, {
	name: "a stop ends a quorum", edits: []string{"drain.Rescue"},
	symptom: errQuorumLost.Error(), suits: beginsWith("stop too early"),
}, {
	name: "a hung disk keeps its partitions", edits: []string{"drain.Hung"},
	symptom: "until the machines are ready", suits: beginsWith("bad disk"),
}, {
	name: "a resume registers before it loads", edits: []string{"resume.LoadFirst"},
	symptom: errQuorumLost.Error(), suits: hibernates,
}, {
	name: "a late flush removes new writes", edits: []string{"keyspace.TimedEra", "keyspace.Announce"},
	symptom: notLinearizable,
	suits:   func(p Plan) bool { return p.Episodes[0] == Episode{Name: "interrupted flush"} },
}, {
	name: "a recovery ignores the bucket's era", edits: []string{"keyspace.BucketEra"},
	symptom: notLinearizable, suits: beginsWith("disaster"),
}}

// TestFleetMutants shows that the ordinary random plans find faults. Each mutant plays the first episode of the plan
// that is pinned for it.
func TestFleetMutants(t *testing.T) {
	for _, m := range planMutants {
		t.Run(m.name, func(t *testing.T) {
			mutant.CatchSeed(t, m.symptom, func(seed uint64) error {
				plan := NewPlan(seed)
				if !m.suits(plan) {
					return mutant.ErrUnsuited
				}
				plan.Episodes, plan.LoadTime = plan.Episodes[:1], 0
				r := simulate(t, plan, (*fleet).playEpisodes)
				save(t, plan, r)
				return r.Err
			}, m.edits...)
		})
	}
}
