package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/upgrade"
	"kai/node/record"
)

// The simulators' build checks each request against the sender's cluster version. These tests hold a cluster at each
// version, so that a feature without its gate is sent too early in one of them.

func heldAt(v upgrade.Version) func(*Config) {
	return func(cfg *Config) { cfg.hold, cfg.zones = v, 3 }
}

// usesEveryNode sends each node single commands and an ordered batch, for a value that is large enough to be touched.
func (s *stage) usesEveryNode() error {
	key := []byte("key")
	set := record.Op{Kind: record.Set, Key: key, Value: []byte(strings.Repeat("v", 1000))}
	get := record.Op{Kind: record.Get, Key: key}
	for node := range 3 {
		for _, ops := range [][]record.Op{
			{set}, {touchUntil(1)}, {get, get}, {{Kind: record.Add, Key: key}},
			slices.Repeat([]record.Op{touchUntil(2), touchUntil(3)}, 4), {{Kind: record.Delete, Key: key}},
		} {
			for _, res := range s.pipeline(node, true, ops...) {
				if res.Status >= record.Unavailable {
					return fmt.Errorf("a %v through node %d returns %v: %s", ops[0].Kind, node, res.Status, res.Detail)
				}
			}
		}
	}
	time.Sleep(time.Second)
	return nil
}

func TestHeldVersions(t *testing.T) {
	for v := upgrade.V1; v < upgrade.Latest; v++ {
		t.Run(fmt.Sprint("version ", v), func(t *testing.T) {
			checkScript(t, onStage(heldAt(v), (*stage).usesEveryNode))
			// Faults and moves lead to the requests of takeovers, repair and purges.
			for i, change := range []func(*Scenario){touching, moving, widely, purging} {
				s := with(base("a held version"), change)
				heldAt(v)(&s.Config)
				if err := s.trial(t, uint64(i)); err != nil {
					t.Errorf("scenario %d: %v", i, err)
				}
			}
		})
	}
}

// withoutVersions is gossip that never reports the cluster versions of the nodes.
type withoutVersions struct{ upgrade.Membership }

func (m withoutVersions) View() *ring.View {
	view := *m.Membership.View()
	view.Nodes = slices.Clone(view.Nodes)
	for i := range view.Nodes {
		view.Nodes[i].ClusterVersion = 0
	}
	return &view
}

// withALateLearner keeps the coordinator at version 2, while the nodes that forward to it reach the latest one.
func withALateLearner(cfg *Config) {
	cfg.zones = 3
	adjust(cfg, func(inc *incarnation, o *upgrade.Options) {
		if inc.index == 0 {
			o.Hold, o.Membership = upgrade.V2, withoutVersions{o.Membership}
		}
	})
}

func TestNodeLearnsTheVersionLate(t *testing.T) {
	checkScript(t, onStage(withALateLearner, (*stage).usesEveryNode))
}

func TestVersionMutants(t *testing.T) {
	for _, c := range []struct {
		mutant  string
		change  func(*Config)
		symptom string
	}{
		{"versions.Ticket", heldAt(upgrade.V2), "at cluster version 2 sends a ticket"},
		{"versions.SizeLimit", heldAt(upgrade.V2), "at cluster version 2 sends a size limit"},
		{"versions.Touch", heldAt(upgrade.V3), "at cluster version 3 sends a touch"},
		{"versions.KnownState", heldAt(upgrade.V3), "at cluster version 3 sends a known state"},
		{"votes.Version", heldAt(upgrade.V4), "at cluster version 4 sends origins"},
		{"versions.LateLearner", withALateLearner, "at cluster version 2 sends a note"},
	} {
		t.Run(c.mutant, func(t *testing.T) {
			catchScript(t, c.symptom, onStage(c.change, (*stage).usesEveryNode), c.mutant)
		})
	}
}
