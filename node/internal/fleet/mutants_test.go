//go:build mutants

package fleet

import (
	"os"
	"strings"
	"testing"
	"time"

	"kai/node/internal/bucket/bootstrap"
	"kai/node/internal/data/keyspace"
	"kai/node/internal/data/topology"
	"kai/node/internal/lifecycle/drain"
	"kai/node/internal/lifecycle/resume"
	"kai/node/internal/mutant"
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

// movesFiles selects the plans that begin with a rollout in a cluster that uses base files.
func movesFiles(p Plan) bool { return !p.Mixed && strings.HasSuffix(p.Episodes[0].Name, " first") }

// beginsWith selects the plans that begin with an episode.
func beginsWith(episode string) func(Plan) bool {
	return func(p Plan) bool { return p.Episodes[0].Name == episode }
}

// hibernates selects the plans that begin with a hibernation that is certain to succeed.
func hibernates(p Plan) bool { return p.Hibernate && p.Episodes[0] == Episode{Name: "scale to zero"} }

// Each mutant brings back a fault that a release has had, or turns off a rule of base files.
// symptom is part of the violation that it must cause in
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
		errQuorumLost.Error(),
		func(p Plan) bool { return p.ReplaceAfter > time.Minute && beginsWith("lose one")(p) }, 276},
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
		"not linearizable",
		func(p Plan) bool { return !p.Mixed && p.Episodes[0] == Episode{Name: "interrupted flush"} }, 2359},
	{"a recovery ignores the bucket's era", withoutKeyspace(keyspace.RuleBucketEra),
		"not linearizable", beginsWith("disaster"), 48},
	{"a key in a base file is summed twice", tune(func(o *replica.Options) { o.Off = mutant.BaseSums }),
		"do not match", movesFiles, 8},
}

// TestFleetFindsFaults searches the ordinary random plans for each mutant's fault, from SEED on. To save time it passes
// over plans that do not suit the mutant, and plays only their first episode. Without SEED it first tries the known
// seed, several times because a run does not replay exactly.
func TestFleetFindsFaults(t *testing.T) {
	for _, m := range mutants {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			shows := func(seed uint64) bool {
				plan := NewPlan(seed)
				if !m.suits(plan) {
					return false
				}
				plan.Tune, plan.Episodes, plan.LoadTime = m.tune, plan.Episodes[:1], 0
				r := simulate(t, func() Result { return Run(plan) })
				save(t, plan, r)
				t.Logf("seed %d: %.200v", seed, r.Err)
				return r.Err != nil && strings.Contains(r.Err.Error(), m.symptom)
			}
			for try := 0; try < 10 && os.Getenv("SEED") == ""; try++ {
				if shows(m.seed) {
					return
				}
			}
			for first, n := setting(t, "SEED", 1), uint64(0); n < setting(t, "SEEDS", 10_000); n++ {
				if shows(first + n) {
					return
				}
			}
			t.Error("no plan shows the fault")
		})
	}
}
