//go:build mutants

package nodetest

import (
	"testing"

	"kai/node/quorum"
)

func TestMutantsOfMetaCommands(t *testing.T) {
	for name, rule := range map[string]quorum.Rule{
		"two winners":                         quorum.RuleOneWinner,
		"two values of a round share a token": quorum.RuleOwnToken,
		"a retried command is applied twice":  quorum.RuleDedupe,
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(2000) {
				if _, illegal := playMeta(t, rule, seed); illegal != nil {
					t.Logf("caught at seed %d", seed)
					return
				}
			}
			t.Error("the mutant was not caught")
		})
	}
}
