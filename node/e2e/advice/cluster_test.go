//go:build linux && (amd64 || arm64)

package advice

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"kai/node/internal/test/rig"
)

// cluster is a cluster with its operator.
type cluster struct {
	*rig.Cluster
	asked    *rig.Node         // by kai doctor and the other commands
	data     map[string]string // what clients have been told is stored; "" for a deleted key
	advised  string            // the fixes that expect has found
	pending  []advice          // expected, and not yet resolved
	patience time.Duration     // of await
}

// withBucket stands for a directory of the cluster's own.
const withBucket = "KAI_BACKUP_URL=BUCKET"

const smallMemory = "KAI_MEMORY_LIMIT=256MiB"

// scheduled is for continuous backup, which needs scheduled snapshots.
const scheduled = "KAI_BACKUP_INTERVAL=1h"

// prepare makes a cluster that is not started. A test cannot pass while it has advice that it has not seen resolved.
func prepare(t *testing.T, nodes int, env ...string) *cluster {
	t.Helper()
	rig.Wanted(t)
	t.Parallel()
	c := &cluster{Cluster: rig.Prepare(t, nodes), data: map[string]string{}, patience: 3 * rig.Slow}
	env = append([]string{"KAI_PARTITIONS=8", smallMemory, "KAI_BACKUP_INTERVAL=0"}, env...)
	if i := slices.Index(env, withBucket); i >= 0 {
		env[i] = "KAI_BACKUP_URL=file://" + c.bucket()
	}
	c.asked = c.Nodes[0]
	set(c.Nodes, env...)
	t.Cleanup(func() {
		if len(c.pending) > 0 && !t.Skipped() {
			t.Errorf("the test has not seen these go: %v", c.pending)
		}
	})
	return c
}

func start(t *testing.T, nodes int, env ...string) *cluster {
	t.Helper()
	return prepare(t, nodes, env...).bootstrap()
}

// aloneAndThree runs a test on a single node and on three.
func aloneAndThree(t *testing.T, test func(t *testing.T, nodes int)) {
	rig.Wanted(t)
	t.Parallel()
	t.Run("single", func(t *testing.T) { test(t, 1) })
	t.Run("three", func(t *testing.T) { test(t, 3) })
}

// bootstrapping limits the clusters that start at once. That is the only time at which most tests need the processors.
var bootstrapping = make(chan struct{}, 6)

// bootstrap starts the nodes, and stores some data.
func (c *cluster) bootstrap() *cluster {
	c.T.Helper()
	bootstrapping <- struct{}{}
	defer func() { <-bootstrapping }()
	c.Configure(len(c.Nodes))
	c.up(c.Nodes...)
	c.intact()
	c.write("key", 40, 20)
	c.delete("key-0")
	return c
}

func (c *cluster) bucket() string { return filepath.Join(c.Dir, "bucket") }

func (c *cluster) last() *rig.Node { return c.Nodes[len(c.Nodes)-1] }

func random(size int) string {
	raw := make([]byte, size)
	_, _ = rand.Read(raw) // it never fails
	return base64.StdEncoding.EncodeToString(raw)[:size]
}

// write stores random values. It repeats a write that fails, as after a fault.
func (c *cluster) write(prefix string, count, size int) {
	c.T.Helper()
	for i := range count {
		q := rig.Command{Verb: "set", Key: fmt.Sprint(prefix, "-", i), Value: random(size)}
		c.await("a write succeeds", func() error { return try(c.asked, q, "STORED") })
		c.data[q.Key] = q.Value
	}
}

func (c *cluster) delete(key string) {
	c.T.Helper()
	c.await("a deletion succeeds", func() error {
		if try(c.asked, rig.Command{Verb: "delete", Key: key}, "DELETED") == nil {
			return nil
		}
		return try(c.asked, rig.Command{Verb: "delete", Key: key}, "NOT_FOUND")
	})
	c.data[key] = ""
}

// set changes settings from the next start on.
func set(nodes []*rig.Node, env ...string) {
	for _, n := range nodes {
		n.Env = slices.Concat(n.Env, env)
	}
}

// restart restarts nodes one at a time, with changed settings.
func (c *cluster) restart(nodes []*rig.Node, env ...string) {
	c.T.Helper()
	set(nodes, env...)
	for _, n := range nodes {
		c.Check(n.End(syscall.SIGTERM, c.patience))
		c.up(n)
	}
}

// stop stops nodes at the same time.
func (c *cluster) stop(nodes ...*rig.Node) {
	c.T.Helper()
	var all errgroup.Group
	for _, n := range nodes {
		all.Go(func() error { return n.End(syscall.SIGTERM, c.patience) })
	}
	c.Check(all.Wait())
}

func (c *cluster) launch(nodes ...*rig.Node) {
	c.T.Helper()
	for _, n := range nodes {
		c.MustLaunch(n)
	}
}

// ready waits until nodes are ready.
func (c *cluster) ready(nodes ...*rig.Node) {
	c.T.Helper()
	for _, n := range nodes {
		c.Check(n.AwaitReady(c.patience))
	}
}

// up launches nodes, and waits until they are ready.
func (c *cluster) up(nodes ...*rig.Node) {
	c.T.Helper()
	c.launch(nodes...)
	c.ready(nodes...)
}

// destroy kills nodes, and deletes their data.
func (c *cluster) destroy(nodes ...*rig.Node) {
	c.T.Helper()
	for _, n := range nodes {
		n.Kill()
		c.Check(os.RemoveAll(n.Data))
	}
}

// add launches empty nodes that join the cluster.
func (c *cluster) add(count int, env ...string) (added []*rig.Node) {
	c.T.Helper()
	var seeds []string
	for _, n := range c.Nodes {
		seeds = append(seeds, n.Gossip())
	}
	for range count {
		added = append(added, c.Add())
	}
	set(added, append(env, "KAI_DISCOVERY=static:"+strings.Join(seeds, ","))...)
	c.launch(added...)
	return added
}

// knownTo waits until n has heard that every node has a slot. Before that, it may refuse to drain for lack of nodes.
func (c *cluster) knownTo(n *rig.Node) {
	c.T.Helper()
	c.await("the node has heard of the new ones", func() error {
		lacksSlot := func(s rig.Share) bool { return s.Slot < 0 }
		s, err := n.Status()
		if err == nil && (len(s.Nodes) < len(c.Nodes) || slices.ContainsFunc(s.Nodes, lacksSlot)) {
			err = fmt.Errorf("it knows %+v", s.Nodes)
		}
		return err
	})
}

// balanced waits until the running nodes hold three replicas of each partition.
func (c *cluster) balanced() {
	c.T.Helper()
	c.await("the partitions are spread", func() error { return c.Balanced(3 * 8) })
}

func (c *cluster) id(n *rig.Node) string {
	c.T.Helper()
	s, err := n.Status()
	c.Check(err)
	return s.NodeID
}

func (c *cluster) pid(n *rig.Node) int {
	c.T.Helper()
	pid, running := n.Running()
	if !running {
		c.T.Fatalf("node %s has ended", n.Name)
	}
	return pid
}

// file replaces a file in the cluster's directory, and returns its path.
func (c *cluster) file(name, text string) string {
	path := filepath.Join(c.Dir, name)
	rig.ReplaceFile(c.T, path, text)
	return path
}

// block puts a file in the place of a directory, which makes it unusable even for root.
func (c *cluster) block(dir string) (unblock func()) {
	c.T.Helper()
	aside := filepath.Join(c.Dir, "blocked")
	c.Check(os.Rename(dir, aside))
	c.Check(os.WriteFile(dir, nil, 0o600))
	return func() {
		c.Check(os.Remove(dir))
		c.Check(os.Rename(aside, dir))
	}
}

func (c *cluster) mustContain(text string, parts ...string) {
	c.T.Helper()
	for _, part := range parts {
		if !strings.Contains(strings.Join(strings.Fields(text), " "), part) {
			c.T.Fatalf("%q is missing from: %s", part, text)
		}
	}
}

// withClock returns a copy of kai whose clock is wrong.
func (c *cluster) withClock(offset time.Duration) string {
	c.T.Helper()
	path := filepath.Join(c.Dir, "kai")
	c.Check(rig.CopyWithWrongClock(os.Getenv("KAI_E2E_BIN"), path, offset))
	return path
}

// hours is more than any check waits before it reports a backlog or a missing snapshot.
const hours = 4 * time.Hour

// startEarlier starts a cluster some hours in the past.
func startEarlier(t *testing.T, nodes int, env ...string) *cluster {
	t.Helper()
	c := prepare(t, nodes, env...)
	bin := c.withClock(-hours)
	for _, n := range c.Nodes {
		n.Bin = bin
	}
	return c.bootstrap()
}

// passHours brings the nodes of startEarlier to the present.
func (c *cluster) passHours() {
	c.T.Helper()
	for _, n := range c.Live() {
		n.Pause()
		c.Check(rig.PassTime(os.Getenv("KAI_E2E_BIN"), n.Proc, hours))
	}
	for _, n := range c.Nodes {
		n.Bin = ""
		n.Resume()
	}
}
