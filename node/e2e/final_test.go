//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"kai/discovery/cloudtest"
	"kai/node/internal/test/judge"
	"kai/node/internal/test/rig"
)

const notBackedUp = `"msg":"stopping without a final snapshot`

// stopTogether sends SIGTERM to the nodes and waits until all have exited with 0.
func (c *cluster) stopTogether(nodes ...*rig.Node) {
	var all sync.WaitGroup
	for _, n := range nodes {
		all.Go(func() {
			if err := n.End(syscall.SIGTERM, 3*rig.Slow); err != nil {
				c.T.Errorf("node %s: %v", n.Name, err)
			}
		})
	}
	all.Wait()
}

// replaceFromBucket destroys the disks and starts a new cluster from the newest snapshot.
func (c *cluster) replaceFromBucket(bucket string, size int) *cluster {
	c.T.Helper()
	c.destroy()
	c.T.Setenv("KAI_CLUSTER", "e2e")
	c.MustKai("backup", "seal", "--lost", "--url", bucket, "--confirm", "e2e", "--wait", "0s")
	return start(c.T, size, withBucket(bucket)...)
}

func withBucket(bucket string, more ...string) []string {
	return append([]string{"KAI_PARTITIONS=16", "KAI_BACKUP_URL=" + bucket, "KAI_BACKUP_INTERVAL=0"}, more...)
}

func (c *cluster) anyLogged(text string) bool {
	return slices.ContainsFunc(c.Nodes, func(n *rig.Node) bool { return strings.Contains(n.Logged(), text) })
}

// writeUntilStopped writes new keys through every live node until it exits. wait returns the acknowledged ones.
func (c *cluster) writeUntilStopped() (wait func() []string) {
	var all sync.WaitGroup
	acknowledged := make([][]string, len(c.Nodes))
	for i, n := range c.Nodes {
		if _, ok := n.Running(); !ok {
			continue
		}
		cl := c.Client(i)
		all.Go(func() {
			for k := range 1_000_000 {
				key := fmt.Sprintf("late-%s-%d", n.Name, k)
				r, ok := cl.Do(rig.Command{Verb: "set", Key: key, Value: judge.ValueOf(key)})
				if !ok {
					return
				}
				if r.Word == "STORED" {
					acknowledged[i] = append(acknowledged[i], key)
				}
			}
		})
	}
	return func() []string { all.Wait(); return slices.Concat(acknowledged...) }
}

// TestFinalSnapshot stops a whole cluster while clients write through every node, and finds every acknowledged write
// in a new cluster.
func TestFinalSnapshot(t *testing.T) {
	for _, tt := range []struct {
		name               string
		size, dead, atOnce int
	}{
		{"single node", 1, 0, 1},
		{"three at once", 3, 0, 3},
		{"five at once", 5, 0, 5},
		{"four in turn", 4, 0, 1},
		{"dead peer", 4, 1, 3},
	} {
		t.Run(tt.name, func(t *testing.T) {
			bucket := "file://" + t.TempDir()
			c := start(t, tt.size, withBucket(bucket, "KAI_HIBERNATE=false")...)
			keys := c.fill(0, "old", 200)
			c.MustKai("backup", "create", "--url", bucket, "--admin", c.Nodes[0].Admin())
			late := c.writeUntilStopped()
			keys = append(keys, c.fill(0, "recent", 200)...)
			for _, n := range c.Nodes[:tt.dead] {
				n.Kill()
			}
			for nodes := range slices.Chunk(c.Live(), tt.atOnce) {
				c.stopTogether(nodes...)
			}
			keys = append(keys, late()...)
			if c.anyLogged(notBackedUp) {
				t.Error("a node reports writes that are not backed up")
			}
			c.replaceFromBucket(bucket, 1).readThrough(t, 0, keys)
		})
	}
}

// TestRestartsAndFinalSnapshots restarts one cluster on its disks: node by node, as a whole, and without its bucket.
func TestRestartsAndFinalSnapshots(t *testing.T) {
	dir := t.TempDir() + "/bucket"
	c := start(t, 3, withBucket("file://"+dir)...)
	keys := c.fill(0, "key", 200)
	for _, n := range c.Nodes {
		c.stopTogether(n)
		c.Again()
	}
	if c.anyLogged("final snapshot") {
		t.Error("a rolling restart triggered a final snapshot")
	}

	c.stopTogether(c.Nodes...)
	if !c.anyLogged("final snapshot complete") || c.anyLogged(notBackedUp) {
		t.Error("a full stop took no final snapshot")
	}
	for _, n := range c.Nodes {
		n.Env = append(n.Env, "KAI_DRAIN_TIMEOUT=3s")
	}
	c.Again()

	if err := os.Rename(dir, dir+".away"); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(dir, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	var failed atomic.Int32
	var stops sync.WaitGroup
	for _, n := range c.Nodes {
		stops.Go(func() {
			if exit, ok := errors.AsType[*exec.ExitError](n.Stop()); ok && exit.ExitCode() == 1 {
				failed.Add(1)
			}
		})
	}
	if stops.Wait(); failed.Load() == 0 {
		t.Error("no exit code reports that the cluster has not hibernated")
	}
	if !c.anyLogged(notBackedUp) || !c.anyLogged(`"not_backed_up":"writes since`) {
		t.Error("no node reports what is missing from the broken bucket")
	}
	c.Again()
	c.readThrough(t, 1, keys)
}

// TestScaleInKeepsQuorums removes three of six nodes, one in each zone. They hold more data than the transfer rate
// can move within the drain timeout.
func TestScaleInKeepsQuorums(t *testing.T) {
	for _, tt := range []struct {
		name, timeout string
		hook          bool
		values        int
	}{{"lifecycle hook", "2s", true, 100}, {"hard deadline", "20s", false, 1000}} {
		t.Run(tt.name, func(t *testing.T) {
			cloud := cloudtest.NewAWS()
			defer cloud.Close()
			c := prepare(t, 6)
			for _, n := range c.Nodes {
				c.launch(cloud, n, []string{"a", "b", "c"}, []string{
					"KAI_PARTITIONS=16", "KAI_CLUSTER=e2e", "KAI_BOOTSTRAP_EXPECT=6", "KAI_DISCOVERY=aws:asg=" + cloud.Group,
					"KAI_TRANSFER_RATE=1MiB", "KAI_DRAIN_TIMEOUT=" + tt.timeout,
				})
			}
			c.MustBeReady()
			cl, value := c.Client(0), strings.Repeat("x", 100_000)
			for i := range tt.values {
				must(t, cl, "STORED", rig.Command{Verb: "set", Key: fmt.Sprint("large-", i), Value: value})
			}
			if leaving := c.Nodes[3:]; !tt.hook {
				c.stopTogether(leaving...)
			} else {
				for _, n := range leaving {
					cloud.ScaleIn("i-" + n.Name)
				}
				for _, n := range leaving {
					err := n.End(0, 3*rig.Slow)
					if _, completed := cloud.Lifecycle("i-" + n.Name); err != nil || completed.IsZero() {
						t.Errorf("node %s: %v, hook completed at %v", n.Name, err, completed)
					}
				}
			}
			for i := range tt.values {
				mustGet(t, cl, fmt.Sprint("large-", i), value)
			}
			c.MustServe()
		})
	}
}
