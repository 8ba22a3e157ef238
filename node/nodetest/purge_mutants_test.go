//go:build mutants

package nodetest

import (
	"testing"

	"kai/node/replica"
)

func TestPurgeMutants(t *testing.T) {
	for name, mutate := range map[string]func(*Config){
		"replicas confirm late arrivals": func(c *Config) {
			adjust(c, func(_ *incarnation, o *replica.Options) { o.PurgeAge = nil })
		},
		"late arrivals are lost in a crash": func(c *Config) { adjust(c, forgetArrivals) },
	} {
		t.Run(name, func(t *testing.T) {
			if !lateDeletion(t, mutate) {
				t.Error("not caught")
			}
		})
	}
	t.Run("purging ignores snapshots", func(t *testing.T) {
		mutate := func(c *Config) { c.Mutant = PurgesBeforeSnapshot }
		if resurrects, _ := writeForMinutes(t, mutate, true, calm); !resurrects {
			t.Error("not caught")
		}
	})
}
