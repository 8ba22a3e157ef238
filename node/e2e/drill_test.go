//go:build linux

package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestDrillResultIsReported finds a passed and a failed drill in the status and the metrics of a node.
func TestDrillResultIsReported(t *testing.T) {
	dir := t.TempDir()
	bucket := "file://" + dir
	c := start(t, 1, withBucket(bucket)...)
	c.fill(0, "key", 100)
	c.mustKai("backup", "create", "--url", bucket, "--admin", c.nodes[0].admin())
	reported := func(line string, success int64) {
		t.Helper()
		eventually(t, slow, "the node reports the drill", func() error {
			if out := c.mustKai("status", "--admin", c.nodes[0].admin()); !strings.Contains(out, line) {
				return errors.New(out)
			}
			return nil
		})
		got, err := c.nodes[0].metrics("kai_backup_drill_")
		if value, ok := got["kai_backup_drill_success"]; err != nil || !ok || value != success {
			t.Errorf("kai_backup_drill_success is %v (present: %t), want %v: %v", value, ok, success, err)
		}
	}
	c.mustKai("backup", "drill", "--url", bucket)
	if _, err := c.kai("backup", "drill", "mistyped", "--url", bucket); err == nil {
		t.Error("a drill of an unknown snapshot passed")
	}
	reported("100 records of snapshot", 1)

	packs, _ := filepath.Glob(dir + "/packs/*/*.kp")
	for _, pack := range packs { // keep the size, so that the node does not notice and repair it first
		info, err := os.Stat(pack)
		if err != nil || os.WriteFile(pack, make([]byte, info.Size()), 0o600) != nil {
			t.Fatalf("cannot damage %s: %v", pack, err)
		}
	}
	if _, err := c.kai("backup", "drill", "--url", bucket); err == nil {
		t.Error("a drill of a damaged snapshot passed")
	}
	reported("failed ", 0)
}
