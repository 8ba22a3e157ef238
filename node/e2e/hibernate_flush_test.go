//go:build linux

package e2e

import (
	"errors"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

func TestDelayedFlushSurvivesHibernation(t *testing.T) {
	c := hibernating(t, 3, "file://"+t.TempDir(), "KAI_FLUSH_ALL=true")
	c.awaitEras()
	c.flushAll(0)
	c.fill(0, "early", 20)
	c.flushAllIn(0, 8)
	c.hibernate(len(c.Nodes))
	c.destroy()
	c.MustStart(c.Nodes...)
	c.mustBeGeneration(2)
	t.Logf("%d keys await the flush", len(c.listKeys(1)))
	rig.Eventually(t, rig.Slow+20*time.Second, "the flush runs", func() error {
		if len(c.listKeys(1)) > 0 {
			return errors.New("keys are left")
		}
		return nil
	})
}
