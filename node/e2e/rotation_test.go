//go:build linux

package e2e

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"slices"
	"testing"
)

// TestKeyRotation replaces the backup key node by node under load, with a restorable snapshot after each restart.
func TestKeyRotation(t *testing.T) {
	key := func(b byte) string { return base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{b}, 32)) }
	oldKey, both, newKey := "KAI_BACKUP_KEY="+key(1), "KAI_BACKUP_KEY="+key(2)+","+key(1), "KAI_BACKUP_KEY="+key(2)
	bucket := []string{"KAI_CLUSTER=e2e", "KAI_BACKUP_URL=file://" + t.TempDir()}
	c := prepare(t, 3, append(slices.Clone(bucket), oldKey, "KAI_PARTITIONS=16", "KAI_DRAIN_TIMEOUT=0s",
		"KAI_BACKUP_INTERVAL=0s")...)
	c.found()
	l := c.load(seed(t), c.nodes...)
	snapshot := func(name string, asked *node, reader string) {
		t.Helper()
		l.advance(t, 50)
		commandOf(t, "", bucket, "backup", "create", "--name", name, "--admin", asked.admin(), "--wait", "2m")
		commandOf(t, "", append(slices.Clone(bucket), reader), "backup", "drill", name)
	}
	snapshot("before", c.nodes[0], oldKey)
	for i, n := range c.nodes {
		from := l.h.now()
		if err := n.stop(); err != nil {
			t.Fatal(err)
		}
		n.env = append(slices.Clone(n.env), both)
		c.mustStart(n)
		c.mustServe()
		l.h.fault(from, "node %s gets the new key", n.name)
		snapshot(fmt.Sprint("restarted-", i), n, both)
	}
	snapshot("rotated", c.nodes[0], newKey)
	l.verify(t, c)
}
