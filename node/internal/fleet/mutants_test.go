//go:build mutants

package fleet

import (
	"slices"
	"strings"
	"testing"

	"kai/node/internal/bucket/bootstrap"
	"kai/node/internal/data/keyspace"
	"kai/node/internal/data/topology"
	"kai/node/internal/lifecycle/drain"
	"kai/node/internal/lifecycle/resume"
	"kai/node/membership"
	"kai/node/placement"
	"kai/node/replica"
)

// tune applies change to the options of type T.
func tune[T any](change func(*T)) func(any) {
	return func(options any) {
		if o, ok := options.(*T); ok {
			change(o)
		}
	}
}

func withoutKeyspace(rules keyspace.Rule) func(any) {
	return tune(func(o *keyspace.Options) { o.Without = rules })
}

// beginsWith selects the plans that begin with one of the episodes.
func beginsWith(episodes ...string) func(Plan) bool {
	return func(p Plan) bool { return slices.Contains(episodes, p.Episodes[0].Name) }
}

// hibernates selects the plans that begin with a hibernation that is certain to succeed.
func hibernates(p Plan) bool { return p.Hibernate && p.Episodes[0] == Episode{Name: "scale to zero"} }

// Each mutant brings back a fault that a release has had. symptom is part of the violation that it must cause in
// a plan that suits it.
var mutants = []struct {
	name    string
	tune    func(any)
	symptom string
	suits   func(Plan) bool
	seed    uint64 // is known to show it
}{
	{"writes hold purging back", tune(func(o *replica.Options) { o.Without = replica.RuleLateRecords }),
		"more records", beginsWith("sessions"), 132},
	{"a new node is ready at once", tune(func(o *topology.Options) { o.Without = topology.RuleSupply }),
		errQuorumLost.Error(), beginsWith("terminate first", "lose one"), 18},
	{"a member that has left is awaited", tune(func(o *topology.Options) {
		o.Tune = func(o *placement.Options) { o.Without = placement.RuleReplace }
	}), "although it had stopped in order", beginsWith("terminate first"), 15},
	{"a stop ends a quorum", tune(func(o *drain.Options) { o.Without = drain.RuleRescue }),
		errQuorumLost.Error(), beginsWith("stop too early"), 24},
	{"a hung disk keeps its partitions", tune(func(o *drain.Options) { o.Without = drain.RuleHung }),
		"until the machines are ready", beginsWith("bad disk"), 59},
	{"the first node resumes alone", tune((*membership.Options).SkipGathering),
		errQuorumLost.Error(), hibernates, 269},
	{"a resume registers before it loads", tune(func(o *resume.Options) { o.Without = resume.RuleLoadFirst }),
		errQuorumLost.Error(), hibernates, 45},
	{"a hibernation reads nothing back", tune(func(o *drain.Cluster) { o.Backup.ReadBack = nil }),
		"until the", func(p Plan) bool { return hibernates(p) && p.BackupContinuous == 0 }, 147},
	{"a damaged pack fails the load", tune(func(o *bootstrap.Options) { o.Quarantine = nil }),
		"cannot load", hibernates, 34},
	{"a late flush removes new writes", withoutKeyspace(keyspace.RuleTimedEra | keyspace.RuleAnnounce),
		"not linearizable", beginsWith("interrupted flush"), 49},
	{"a recovery ignores the bucket's era", withoutKeyspace(keyspace.RuleBucketEra),
		"not linearizable", beginsWith("disaster"), 48},
}

// TestFleetFindsFaults searches the ordinary random plans for each mutant's fault. To save time it starts at a seed
// that is known to show it, and passes over plans that do not suit it. With SEED it starts there.
func TestFleetFindsFaults(t *testing.T) {
	for _, m := range mutants {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			first, played := setting(t, "SEED", m.seed), 0
			for seed := first; seed < first+setting(t, "SEEDS", 3000); seed++ {
				plan := NewPlan(seed)
				if !m.suits(plan) {
					continue
				}
				plan.Tune, played = m.tune, played+1
				r := simulate(t, func() Result { return Run(plan) })
				save(t, plan, r)
				if r.Err != nil && strings.Contains(r.Err.Error(), m.symptom) {
					t.Logf("seed %d shows it, after %d plans: %.300v", seed, played, r.Err)
					return
				} else if r.Err != nil {
					t.Logf("seed %d fails otherwise: %.300v", seed, r.Err)
				}
			}
			t.Error("no plan shows the fault")
		})
	}
}
