//go:build linux

package e2e

import (
	"fmt"
	"testing"

	"kai/node/internal/test/rig"
)

// TestUpgradeKeepsBucket seals a cluster of the release under load, bootstraps one of this build from its encrypted
// bucket, and takes a snapshot that the next generation starts from. One history is checked across all three.
func TestUpgradeKeepsBucket(t *testing.T) {
	earlier := rig.Released(t)
	bucket := encryptedBucket(t)
	env := append([]string{"KAI_PARTITIONS=16", "KAI_BACKUP_INTERVAL=0s"}, bucket...)
	c := prepare(t, 3, env...)
	for _, n := range c.Nodes {
		n.Bin = earlier
	}
	c.found()
	keys := c.fill(0, "before", 200)
	l := c.load(rig.Seed(t), c.Nodes...)
	commandOf(t, earlier, bucket, "backup", "create", "--name", "first", "--admin", c.Nodes[0].Admin())
	deleted := keys[0]
	keys = keys[1:]
	must(t, c.Client(0), "DELETED", rig.Command{Verb: "delete", Key: deleted})
	l.advance(t, enough)

	for i, bin := range []string{earlier, ""} {
		commandOf(t, bin, bucket, "backup", "seal", "--confirm", "e2e", "--admin", c.Nodes[0].Admin())
		l.stop()
		c.destroy()
		c = start(t, 3, env...)
		c.MustServe()
		c.holds(keys)
		must(t, c.Client(0), "END", rig.Command{Verb: "get", Key: deleted})
		l.verify(t, c)
		keys = append(keys, c.fill(0, fmt.Sprint("after", i), 20)...)
	}

	commandOf(t, "", bucket, "backup", "verify", "first", "--read-data")
	commandOf(t, "", bucket, "backup", "restore", "first", "--older", "--overwrite", "--key", deleted,
		"--admin", c.Nodes[0].Admin())
	c.holds([]string{deleted})
}
