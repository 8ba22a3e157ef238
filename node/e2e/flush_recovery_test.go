//go:build linux

package e2e

import (
	"errors"
	"strings"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// missFlush has the last node miss a flush_all, and then loses the other two. It returns the flushed keys, which the
// survivor still holds. beforeLoss runs after the flush.
func (c *cluster) missFlush(beforeLoss func()) (survivor *rig.Node, flushed []string) {
	c.T.Helper()
	survivor = c.Nodes[2]
	c.awaitEras()
	flushed = c.fill(2, "old", 200)
	c.holds(flushed)
	survivor.Kill()
	rig.Eventually(c.T, rig.Slow, "the other nodes serve", c.Serves)
	c.flushAll(0)
	beforeLoss()
	c.Nodes[0].Kill()
	c.Nodes[1].Kill()
	if err := survivor.Start(); err != nil {
		c.T.Fatal(err)
	}
	rig.Eventually(c.T, rig.Slow, "the partitions count as lost", func() error {
		if out, _ := c.Kai("recover", "--admin", survivor.Admin()); !strings.Contains(out, "kai recover --confirm") {
			return errors.New(out)
		}
		return nil
	})
	return survivor, flushed
}

// The recovered cluster and its log must continue in the era that only the bucket knows.
func TestRecoveryTakesFlushFromBucket(t *testing.T) {
	bucket := "file://" + t.TempDir()
	t.Setenv("KAI_CLUSTER", "e2e")
	t.Setenv("KAI_BACKUP_URL", bucket)
	c := start(t, 3, continuousEnv(bucket, "KAI_FLUSH_ALL=true", "KAI_REPLACE_AFTER=2s")...)
	c.awaitRecoveryPoint(c.Nodes[0], time.Time{})
	survivor, flushed := c.missFlush(func() { c.awaitRecoveryPoint(c.Nodes[0], time.Now()) })
	c.MustKai("recover", "--admin", survivor.Admin(), "--confirm", "e2e")
	later := c.fill(2, "later", 50)
	mustHold(t, survivor, later, flushed)
	c.awaitRecoveryPoint(survivor, time.Now())
	c.destroy()
	c.MustKai("backup", "seal", "--lost", "--confirm", "e2e", "--wait", "0s")
	c = start(t, 1, continuousEnv(bucket)...)
	mustHold(t, c.Nodes[0], later, flushed)
}

func TestLostNodeBringsNoFlush(t *testing.T) {
	c := start(t, 3, "KAI_PARTITIONS=16", "KAI_FLUSH_ALL=true", "KAI_REPLACE_AFTER=2s")
	survivor, _ := c.missFlush(func() {})
	c.MustKai("recover", "--admin", survivor.Admin(), "--confirm", "e2e")
	later := c.fill(2, "later", 50)
	c.MustStart(c.Nodes[0], c.Nodes[1])
	rig.Eventually(t, 2*rig.Slow, "the partitions have grown back", func() error { return c.Balanced(3 * 16) })
	c.holds(later)
	c.flushAll(0)
	c.holdsOnly()
}

// Neither empty nodes nor the old ones may serve before they have run a flush that fell due meanwhile.
func TestFlushDueDuringHibernation(t *testing.T) {
	const delay = 15
	c := hibernating(t, 3, "file://"+t.TempDir(), "KAI_FLUSH_ALL=true")
	for _, keepDisks := range []bool{true, false} {
		c.awaitEras()
		early := c.fill(0, "early", 20)
		c.flushAllIn(0, delay)
		due := time.Now().Add(delay * time.Second)
		c.hibernate(len(c.Nodes))
		if !keepDisks {
			c.destroy()
		}
		time.Sleep(time.Until(due.Add(time.Second)))
		c.MustStart(c.Nodes...)
		later := c.fill(1, "later", 20)
		mustHold(t, c.Nodes[2], later, early)
		time.Sleep(3 * time.Second) // every node has read the register by now
		c.holdsOnly(later)
	}
}
