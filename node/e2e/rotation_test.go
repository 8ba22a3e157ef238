//go:build linux

package e2e

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"slices"
	"testing"

	"kai/node/internal/test/rig"
)

// TestKeyRotation replaces the backup key node by node under load, with a restorable snapshot after each restart.
func TestKeyRotation(t *testing.T) {
	key := func(b byte) string { return base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{b}, 32)) }
	oldKey, both, newKey := "KAI_BACKUP_KEY="+key(1), "KAI_BACKUP_KEY="+key(2)+","+key(1), "KAI_BACKUP_KEY="+key(2)
	bucket := []string{"KAI_CLUSTER=e2e", "KAI_BACKUP_URL=file://" + t.TempDir()}
	c := prepare(t, 3, append(slices.Clone(bucket), oldKey, "KAI_PARTITIONS=16", "KAI_DRAIN_TIMEOUT=0s",
		"KAI_BACKUP_INTERVAL=0s")...)
	c.found()
	l := c.load(rig.Seed(t), c.Nodes...)
	snapshot := func(name string, asked *rig.Node, reader string) {
		t.Helper()
		l.advance(t, 50)
		commandOf(t, "", bucket, "backup", "create", "--name", name, "--admin", asked.Admin(), "--wait", "2m")
		commandOf(t, "", append(slices.Clone(bucket), reader), "backup", "drill", name)
	}
	snapshot("before", c.Nodes[0], oldKey)
	for i, n := range c.Nodes {
		from := l.History.Now()
		if err := n.Stop(); err != nil {
			t.Fatal(err)
		}
		n.Env = append(slices.Clone(n.Env), both)
		c.MustStart(n)
		c.MustServe()
		l.History.Fault(from, "node %s gets the new key", n.Name)
		snapshot(fmt.Sprint("restarted-", i), n, both)
	}
	snapshot("rotated", c.Nodes[0], newKey)
	l.verify(t, c)
}
