//go:build linux

package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// TestBackupOutlastsAMissingMount replaces a running node's bucket with an empty directory for a while, as an unmount
// does. The recovery point that the node reports afterwards must be restorable.
func TestBackupOutlastsAMissingMount(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "bucket")
	url := "file://" + dir
	c := start(t, 1, continuousEnv(url)...)
	n := c.Nodes[0]
	c.awaitRecoveryPoint(n, time.Now())
	if err := errors.Join(os.Rename(dir, dir+"-share"), os.Mkdir(dir, 0o700)); err != nil {
		t.Fatal(err)
	}
	stop := c.timedWrites("unmounted")
	rig.Eventually(t, time.Minute, "the node reports the bucket", func() error {
		if !strings.Contains(n.Logged(), "the bucket is unavailable") {
			return errors.New("it has not")
		}
		return nil
	})
	written := stop()
	if err := errors.Join(os.Rename(dir, dir+"-hidden"), os.Rename(dir+"-share", dir)); err != nil {
		t.Fatal(err)
	}
	point := c.awaitRecoveryPoint(n, time.Now())
	into := start(t, 1, "KAI_PARTITIONS=16")
	into.MustKai("backup", "restore", "--url", url, "--admin", into.Nodes[0].Admin(),
		"--time", point.Format(time.RFC3339Nano))
	mustHold(t, into.Nodes[0], keysBetween(written, time.Time{}, point), nil)
}
