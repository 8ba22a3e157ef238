//go:build linux

package e2e

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"kai/discovery/cloudtest"
)

const notBackedUp = `"msg":"stopping without a final snapshot`

// stopTogether sends SIGTERM to the nodes and waits until all have exited with 0.
func (c *cluster) stopTogether(nodes ...*node) {
	var all sync.WaitGroup
	for _, n := range nodes {
		all.Go(func() {
			if err := n.end(syscall.SIGTERM, 3*slow); err != nil {
				c.t.Errorf("node %s: %v", n.name, err)
			}
		})
	}
	all.Wait()
}

// replaceFromBucket destroys the disks and starts a new cluster from the newest snapshot.
func (c *cluster) replaceFromBucket(bucket string, size int) *cluster {
	c.t.Helper()
	c.destroy()
	c.t.Setenv("KAI_CLUSTER", "e2e")
	c.mustKai("backup", "seal", "--lost", "--url", bucket, "--confirm", "e2e", "--wait", "0s")
	return start(c.t, size, withBucket(bucket)...)
}

func withBucket(bucket string, more ...string) []string {
	return append([]string{"KAI_PARTITIONS=16", "KAI_BACKUP_URL=" + bucket, "KAI_BACKUP_INTERVAL=0"}, more...)
}

func (c *cluster) anyLogged(text string) bool {
	return slices.ContainsFunc(c.nodes, func(n *node) bool { return strings.Contains(n.logged(), text) })
}

// writeUntilStopped writes new keys through every live node until it exits. wait returns the acknowledged ones.
func (c *cluster) writeUntilStopped() (wait func() []string) {
	var all sync.WaitGroup
	acknowledged := make([][]string, len(c.nodes))
	for i, n := range c.nodes {
		if _, ok := n.running(); !ok {
			continue
		}
		cl := c.client(i)
		all.Go(func() {
			for k := range 1_000_000 {
				key := fmt.Sprintf("late-%s-%d", n.name, k)
				r, ok := cl.do(command{verb: "set", key: key, value: valueOf(key)})
				if !ok {
					return
				}
				if r.word == "STORED" {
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
			c := start(t, tt.size, withBucket(bucket)...)
			keys := c.fill(0, "old", 200)
			c.mustKai("backup", "create", "--url", bucket, "--admin", c.nodes[0].admin())
			late := c.writeUntilStopped()
			keys = append(keys, c.fill(0, "recent", 200)...)
			for _, n := range c.nodes[:tt.dead] {
				n.kill()
			}
			for nodes := range slices.Chunk(c.live(), tt.atOnce) {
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
	for _, n := range c.nodes {
		c.stopTogether(n)
		c.again()
	}
	if c.anyLogged("final snapshot") {
		t.Error("a rolling restart triggered a final snapshot")
	}

	c.stopTogether(c.nodes...)
	if !c.anyLogged("final snapshot complete") || c.anyLogged(notBackedUp) {
		t.Error("a full stop took no final snapshot")
	}
	for _, n := range c.nodes {
		n.env = append(n.env, "KAI_DRAIN_TIMEOUT=3s")
	}
	c.again()

	if err := os.Rename(dir, dir+".away"); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(dir, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	c.stopTogether(c.nodes...)
	if !c.anyLogged(notBackedUp) || !c.anyLogged(`"not_backed_up":"writes since`) {
		t.Error("no node reports what is missing from the broken bucket")
	}
	c.again()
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
			for _, n := range c.nodes {
				c.launch(cloud, n, []string{"a", "b", "c"}, []string{
					"KAI_PARTITIONS=16", "KAI_CLUSTER=e2e", "KAI_BOOTSTRAP_EXPECT=6", "KAI_DISCOVERY=aws:asg=" + cloud.Group,
					"KAI_TRANSFER_RATE=1MiB", "KAI_DRAIN_TIMEOUT=" + tt.timeout,
				})
			}
			c.mustBeReady()
			cl, value := c.client(0), strings.Repeat("x", 100_000)
			for i := range tt.values {
				must(t, cl, "STORED", command{verb: "set", key: fmt.Sprint("large-", i), value: value})
			}
			if leaving := c.nodes[3:]; !tt.hook {
				c.stopTogether(leaving...)
			} else {
				for _, n := range leaving {
					cloud.ScaleIn("i-" + n.name)
				}
				for _, n := range leaving {
					err := n.end(0, 3*slow)
					if _, completed := cloud.Lifecycle("i-" + n.name); err != nil || completed.IsZero() {
						t.Errorf("node %s: %v, hook completed at %v", n.name, err, completed)
					}
				}
			}
			for i := range tt.values {
				mustGet(t, cl, fmt.Sprint("large-", i), value)
			}
			c.mustServe()
		})
	}
}
