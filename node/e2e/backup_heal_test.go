//go:build linux

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// TestBucketHeals harms the bucket of a running cluster and expects a restorable snapshot each time.
func TestBucketHeals(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "bucket")
	url := "file://" + dir
	c := start(t, 3, "KAI_PARTITIONS=16", "KAI_BACKUP_URL="+url, "KAI_BACKUP_INTERVAL=0")
	c.loadRecords(2000)
	create := []string{"backup", "create", "--url", url, "--admin", c.Nodes[0].Admin(), "--name"}
	verify := []string{"backup", "verify", "--read-data", "--url", url}
	c.MustKai(append(create, "first")...)

	t.Run("damaged packs", func(t *testing.T) {
		packs, _ := filepath.Glob(filepath.Join(dir, "packs", "*", "*.kp"))
		if len(packs) == 0 {
			t.Fatal("no packs")
		}
		for _, pack := range packs {
			content, err := os.ReadFile(pack)
			if err == nil {
				content[len(content)/2] ^= 1
				err = os.WriteFile(pack, content, 0o600)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		c.in(t).MustKai(append(create, "second")...)
		c.in(t).MustKai(append(verify, "second")...)
	})

	t.Run("emptied", func(t *testing.T) {
		if err := os.Rename(dir, dir+"-gone"); err != nil {
			t.Fatal(err)
		}
		rig.Eventually(t, time.Minute, "the nodes report the bucket", func() error {
			for _, n := range c.Nodes {
				if !strings.Contains(n.Logged(), "the bucket is unavailable") {
					return fmt.Errorf("node %s has not reported the loss", n.Name)
				}
			}
			return nil
		})
		if written, _ := filepath.Glob(filepath.Join(dir, "*")); len(written) > 0 {
			t.Errorf("the nodes wrote %v to a bucket that lacks their cluster", written)
		}
		c.in(t).MustKai("backup", "register", "--confirm", "e2e", "--admin", c.Nodes[0].Admin())
		rig.Eventually(t, time.Minute, "the bucket is refilled", func() error {
			_, err := c.Kai(verify...)
			return err
		})
		into := start(t, 1, "KAI_PARTITIONS=16")
		into.MustKai("backup", "restore", "--url", url, "--admin", into.Nodes[0].Admin())
		into.checkRecords(2000)
	})
}
