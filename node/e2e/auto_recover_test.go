//go:build linux

package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"kai/discovery/cloudtest"
	"kai/node/internal/test/rig"
)

// recoveryTakes covers the shortest KAI_AUTO_RECOVER and the resume that follows.
const recoveryTakes = 4 * time.Minute

func (c *cluster) awaitReason(n *rig.Node, text string) {
	c.T.Helper()
	rig.Eventually(c.T, recoveryTakes, "/readyz says "+text, func() error {
		if _, reasons := n.Readyz(); !strings.Contains(reasons, text) {
			return errors.New(reasons)
		}
		return nil
	})
}

func (c *cluster) mustRecover(nodes ...*rig.Node) {
	c.T.Helper()
	rig.Eventually(c.T, recoveryTakes, "the nodes are ready", func() error {
		for _, n := range nodes {
			if ready, reasons := n.Readyz(); !ready {
				return errors.New(reasons)
			}
		}
		return nil
	})
}

// doctorSays waits until the report of kai doctor has a text, or lacks it, however its lines are wrapped.
func (c *cluster) doctorSays(n *rig.Node, text string, want bool) {
	c.T.Helper()
	rig.Eventually(c.T, rig.Slow, "kai doctor changes its report of "+text, func() error {
		out, _ := c.Kai("doctor", "--admin", n.Admin()) // its exit code is the verdict
		if strings.Contains(strings.Join(strings.Fields(out), " "), text) != want {
			return errors.New(out)
		}
		return nil
	})
}

// TestUnattendedRecoveryOfAllNodes scales a group to zero and back, with clients writing from the first reply on. It
// then kills the group and deletes its disks.
func TestUnattendedRecoveryOfAllNodes(t *testing.T) {
	c, cloud, bucket := prepare(t, 6), cloudtest.NewAWS(), "file://"+t.TempDir()
	defer cloud.Close()
	t.Setenv("KAI_CLUSTER", "e2e")
	t.Setenv("KAI_BACKUP_URL", bucket)
	env := continuousEnv(bucket, "KAI_CLUSTER=e2e", "KAI_BOOTSTRAP_EXPECT=3", "KAI_DISCOVERY=aws:asg="+cloud.Group,
		"KAI_HIBERNATE=true", "KAI_AUTO_RECOVER=90s")
	old, fresh, zones := c.Nodes[:3], c.Nodes[3:], []string{"a", "b", "c"}
	for _, n := range old {
		c.launch(cloud, n, zones, env)
	}
	c.mustRecover(old...)
	kept, gone := c.fill(0, "kept", 200), c.fill(1, "gone", 20)
	c.awaitRecoveryPoint(old[0], time.Now())
	var stopping sync.WaitGroup
	for _, n := range old {
		stopping.Go(func() {
			if err := n.Stop(); err != nil {
				t.Error(err)
			}
		})
	}
	stopping.Wait()
	c.destroy()
	for _, n := range old {
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
	}
	for _, n := range old {
		rig.Eventually(t, rig.Slow, "node "+n.Name+" listens", func() error {
			cl, err := rig.Dial(n.Client())
			if err == nil {
				cl.Close()
			}
			return err
		})
	}
	stop := c.timedWrites("load") // refused until the nodes have resumed
	c.mustRecover(old...)
	c.deleteAll(gone)
	point := c.awaitRecoveryPoint(old[0], time.Now().Add(time.Second))
	c.destroy()
	before := keysBetween(stop(), time.Time{}, point)

	cloud.Terminate("i-a")
	cloud.Terminate("i-b")
	c.launch(cloud, fresh[0], zones, append(env[:len(env):len(env)], "KAI_AUTO_RECOVER=0"))
	c.awaitReason(fresh[0], "kai backup seal --lost --confirm e2e")
	c.doctorSays(fresh[0], "UNAVAILABLE No node of the bucket's cluster is in reach", true)
	fresh[0].Kill()
	if err := fresh[0].Start("KAI_AUTO_RECOVER=90s"); err != nil {
		t.Fatal(err)
	}
	c.launch(cloud, fresh[1], zones, env)
	c.launch(cloud, fresh[2], zones, env)
	c.awaitReason(fresh[0], "the cloud is still running the machine at "+old[2].Gossip())
	cloud.Terminate("i-c")
	c.mustRecover(fresh...)
	mustHold(t, fresh[1], append(before, kept...), gone)

	const loss = "may have lost writes from"
	c.doctorSays(fresh[2], loss, true)
	if !strings.Contains(fresh[2].Logged(), "may have lost the writes of an interval") {
		t.Error("the log does not report the loss")
	}
	if count, err := fresh[2].Metric("kai_backup_unacknowledged_recoveries"); err != nil || count != 1 {
		t.Errorf("the metric reports %d recoveries: %v", count, err)
	}
	if out := c.MustKai("backup", "acknowledge"); !strings.Contains(out, "generation 2 "+loss) {
		t.Error(out)
	}
	c.doctorSays(fresh[2], loss, false)
}

// TestUnattendedRecoveryOfAQuorum keeps the writes that only the survivor has.
func TestUnattendedRecoveryOfAQuorum(t *testing.T) {
	c := start(t, 3, continuousEnv("file://"+t.TempDir(), "KAI_BACKUP_CONTINUOUS=20s", "KAI_AUTO_RECOVER=90s",
		"KAI_REPLACE_AFTER=30s")...)
	survivor := c.Nodes[0]
	c.awaitRecoveryPoint(survivor, time.Now().Add(5*time.Second))
	c.Nodes[2].Kill() // every write now needs the survivor
	recent := c.fill(0, "recent", 200)
	c.Nodes[1].Kill()
	for _, n := range c.Nodes[1:] {
		if err := errors.Join(os.RemoveAll(n.Data), n.Start()); err != nil {
			t.Fatal(err)
		}
	}
	c.mustRecover(c.Nodes...)
	mustHold(t, c.Nodes[1], recent, nil)
	if _, err := os.Stat(filepath.Join(survivor.Data, "superseded")); err != nil {
		t.Errorf("the survivor's data was not set aside: %v", err)
	}
}
