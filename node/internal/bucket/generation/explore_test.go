package generation_test

// These tests run the product, down to the bucket's driver, for two or three actors through every order of their bucket
// requests and every placement of faults. They merge equal states and do not sample. In every state:
//
//  1. Two generations never serve, and none serves after its seal. An operator or a recovery asserts that the old nodes
//     are lost or ended, so its seal excuses a node that is serving or in a call at that moment. A node that starts or
//     reads afterwards has no excuse.
//  2. A cluster that serves has every acknowledged write. So does a new empty node that resumes a reported hibernation
//     alone, which it must be able to do until the old disks have won their claim or a successor is registered. The
//     seal of an operator or a recovery announces a loss, after which its snapshot is all that clients may expect.
//  3. Moves without a fault lead to a serving cluster. They include such a seal only if the newest generation has lost
//     its disk and no report of a hibernation stands.
//
// A fault is a crash, a lost reply, a 409, or a write that times out and arrives at any later time. At most one write
// is delayed at once. Scenarios add requests that fail for good, lost disks and wrong buckets.
//
// The second property ends with a claim of the old disks, even if a crashed process has sent that before the report.
// Package drain rules that out by storing its claims, which the fleet simulator tests.
//
// The model leaves out Prune, damaged objects, the contents of snapshots, gossip, and the seal of a running cluster.

import (
	"math"
	"os"
	"slices"
	"testing"
	"testing/synctest"

	"kai/node/internal/test/mutant"
)

// beginning is the state in which a scenario begins.
type beginning uint8

const (
	servingCluster   beginning = iota // the first actor serves generation 1
	emptyBucket                       // nothing is registered
	hibernatedBucket                  // generation 1 has reported a hibernation, and its disks are gone
)

// unlimited allows faults until they lead to no new state.
const unlimited = math.MaxInt

type scenario struct {
	title string
	from  beginning
	cast  []traits
	// maxFaults bounds the faults of one run.
	maxFaults int
	// refusals adds a fault: a request fails for good, with or without its effect.
	refusals bool
	// reaches are steps that some actor must reach.
	reaches []step
}

var (
	emptyA = traits{name: "a", role: majority}
	emptyB = traits{name: "b", role: majority}

	stopsOnce     = traits{name: "disk", role: majority, stops: 1}
	stopsWithTail = traits{name: "disk", role: majority, stops: 1, tails: true}
	stopsAndStays = traits{name: "disk", role: majority, stops: 1, returns: true}
	quorum        = traits{name: "quorum", role: majority}
	stoppingPeer  = traits{name: "peer", role: minority, stops: 1}

	hastyOperator = traits{name: "operator", role: operator, hasty: 1}
	hastyRecovery = traits{name: "recovery", role: recovery, hasty: 1}
)

var scenarios = []scenario{
	{
		title: "two nodes bootstrap", from: emptyBucket, maxFaults: unlimited, refusals: true,
		cast: []traits{emptyA, emptyB}, reaches: []step{claiming, starting},
	},
	{
		title: "a disk with a tail and an empty node", maxFaults: unlimited,
		cast: []traits{stopsWithTail, emptyA}, reaches: []step{recordingTail, completing, waking, admitting},
	},
	{
		title: "requests fail for good", maxFaults: 1, refusals: true,
		cast: []traits{stopsOnce, emptyA}, reaches: []step{waking, admitting},
	},
	{
		title: "two hibernations", maxFaults: 1,
		cast: []traits{{name: "disk", role: majority, stops: 2}, emptyA}, reaches: []step{waking, admitting},
	},
	{
		title: "three generations", maxFaults: 1,
		cast:    []traits{stopsAndStays, {name: "a", role: majority, stops: 1, returns: true}},
		reaches: []step{waking, admitting},
	},
	{
		title: "two rivals", from: hibernatedBucket, maxFaults: unlimited,
		cast: []traits{emptyA, emptyB}, reaches: []step{admitting, starting},
	},
	{
		title: "a disk and two rivals",
		cast:  []traits{stopsOnce, emptyA, emptyB}, reaches: []step{waking, admitting},
	},
	{
		title: "a stopping node and a waking quorum", maxFaults: 1,
		cast:    []traits{quorum, {name: "peer", role: minority, stops: 1, returns: true}},
		reaches: []step{completing, waking, takingOver, admitting},
	},
	{
		title: "a stopping node, a waking quorum and an empty node",
		cast:  []traits{quorum, stoppingPeer, emptyA}, reaches: []step{completing, waking, takingOver, admitting},
	},
	{
		title: "an operator and a disk", maxFaults: unlimited,
		cast: []traits{stopsAndStays, {name: "operator", role: operator, hasty: 2}}, reaches: []step{sealing, claiming},
	},
	{
		title: "a recovery and a disk", maxFaults: unlimited,
		cast: []traits{stopsAndStays, hastyRecovery}, reaches: []step{sealing, admitting},
	},
	{
		title: "an operator, a disk and an empty node",
		cast:  []traits{stopsOnce, hastyOperator, emptyA}, reaches: []step{sealing, admitting, claiming},
	},
	{
		title: "a recovery, a disk and an empty node",
		cast:  []traits{stopsOnce, hastyRecovery, emptyA}, reaches: []step{sealing, admitting},
	},
	{
		title: "lost disks", maxFaults: 2,
		cast: []traits{
			{name: "disk", role: majority, stops: 1, mortal: true},
			{name: "operator", role: operator},
			{name: "a", role: majority, mortal: true, returns: true},
		},
		reaches: []step{sealing, admitting, claiming},
	},
	{
		title: "a wrong bucket", maxFaults: 1,
		cast: []traits{{name: "disk", role: majority, stops: 2, strays: true}, emptyA}, reaches: []step{adopting},
	},
}

func titled(title string) scenario {
	return scenarios[slices.IndexFunc(scenarios, func(s scenario) bool { return s.title == title })]
}

// largeScenarios gives each bounded scenario one more fault, and adds those that are too large without any.
func largeScenarios() []scenario {
	all := slices.Clone(scenarios)
	for i := range all {
		if all[i].maxFaults != unlimited {
			all[i].maxFaults++
		}
	}
	return append(all,
		scenario{title: "a disk with a tail and two rivals", cast: []traits{stopsWithTail, emptyA, emptyB}},
		scenario{
			title: "three hibernations with tails",
			cast:  []traits{{name: "disk", role: majority, stops: 3, tails: true}, emptyA},
		},
		scenario{
			title: "two nodes stop at once", maxFaults: 1,
			cast: []traits{stopsOnce, {name: "peer", role: minority, stops: 1, tails: true, returns: true}},
		},
		scenario{
			title: "an operator, a recovery and a disk", maxFaults: 1,
			cast: []traits{stopsAndStays, hastyOperator, hastyRecovery},
		},
	)
}

// TestExplore logs the number of states of each scenario. LARGE=1 raises the bounds.
func TestExplore(t *testing.T) {
	all, shared := scenarios, newBuckets()
	if os.Getenv("LARGE") != "" {
		all, shared.checkOrders = largeScenarios(), true
	} else if raceEnabled { // the search has one goroutine, and these make the calls that have several
		all = scenarios[:3]
	}
	for _, s := range all {
		t.Run(s.title, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				worlds, err := explore(shared, s)
				t.Logf("%d states", worlds)
				if err != nil {
					t.Error(err)
				}
			})
		})
	}
}

func TestExplorationCatchesMutants(t *testing.T) {
	for _, c := range []struct{ mutant, scenario, symptom string }{
		{"generation.EveryRegistrationWins", "two nodes bootstrap", "two generations serve"},
		{"generation.SealAfterALostClaim", "a disk with a tail and an empty node", "two generations may serve"},
		{"generation.ReadIgnoresAnOperator", "an operator and a disk", "two generations may serve"},
		{"generation.SealTeachesNothing", "a wrong bucket", "two generations may serve"},
		{"generation.AdoptSkipsAClaim", "a wrong bucket", "writes are lost"},
		{"generation.AdmitAnyLoad", "two hibernations", "writes are lost"},
		{"generation.TakeOverIsNotFinished", "two rivals", "a reported hibernation cannot be resumed"},
		{"generation.SealWithoutTheSnapshot", "two rivals", "a reported hibernation lacks writes"},
		{"generation.AnyBucketWillDo", "a wrong bucket", "a reported hibernation"},
		{"generation.OwnRegistrationOvertakes", "two rivals", "there is no way on"},
		{"generation.AttemptIsNotCancelled", "an operator and a disk", "there is no way on without an operator"},
	} {
		t.Run(c.mutant, func(t *testing.T) {
			story := func() (err error) {
				synctest.Test(t, func(*testing.T) { _, err = explore(newBuckets(), titled(c.scenario)) })
				return err
			}
			mutant.Catch(t, c.symptom, story, c.mutant)
		})
	}
}
