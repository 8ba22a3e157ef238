//go:build mutants

package nodetest

import (
	"testing"

	"kai/node/quorum"
)

func TestMutantsOfMetaCommands(t *testing.T) {
	for name, m := range map[string]struct {
		rule  quorum.Rule
		first uint64 // a seed that catches it
	}{
		"two winners":                         {quorum.RuleOneWinner, 0},
		"two values of a round share a token": {quorum.RuleOwnToken, 29},
		"a retried command is applied twice":  {quorum.RuleDedupe, 3},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := m.first; seed < 2000; seed++ {
				if _, illegal := playMeta(t, m.rule, seed); illegal != nil {
					t.Logf("caught at seed %d", seed)
					return
				}
			}
			t.Error("the mutant was not caught")
		})
	}
}
