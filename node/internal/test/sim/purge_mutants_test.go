package sim

import (
	"errors"
	"testing"

	"kai/node/internal/replication/replica"
	"kai/node/internal/test/mutant"
)

func TestPurgeMutants(t *testing.T) {
	const symptom = "the newest snapshot brings back what was deleted"
	fault := func(resurrects bool) error {
		if resurrects {
			return errors.New(symptom)
		}
		return nil
	}
	for name, mutate := range map[string]func(*Config){
		"replicas confirm late arrivals": func(c *Config) {
			adjust(c, func(_ *incarnation, o *replica.Options) { o.PurgeAge = nil })
		},
		"late arrivals are lost in a crash": func(c *Config) { adjust(c, forgetArrivals) },
	} {
		t.Run(name, func(t *testing.T) {
			mutant.Catch(t, symptom, func() error { return fault(lateDeletion(t, mutate)) })
		})
	}
	t.Run("purging ignores snapshots", func(t *testing.T) {
		mutant.Catch(t, symptom, func() error {
			resurrects, _ := writeForMinutes(t, nil, true, calm)
			return fault(resurrects)
		}, "archive.PurgesBeforeSnapshot")
	})
}
