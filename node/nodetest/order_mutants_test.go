//go:build mutants

package nodetest

import (
	"testing"

	"kai/node/memcache"
)

func TestMutantsOfConnectionOrder(t *testing.T) {
	for name, options := range map[string]memcache.Options{
		"noreply joins a batch":           {Without: memcache.RuleNoreplyAlone},
		"different commands form a batch": {Without: memcache.RuleSameCommand},
		"strict order allows batches":     {Without: memcache.RuleStrict, Order: memcache.OrderStrict},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(1000) {
				if _, violations := playOrder(t, options, seed); len(violations) > 0 {
					t.Logf("caught at seed %d: %+v", seed, violations[0])
					return
				}
			}
			t.Error("the mutant was not caught")
		})
	}
}
