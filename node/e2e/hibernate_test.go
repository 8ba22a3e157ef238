//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"kai/backup/buckettest"
	"kai/discovery/cloudtest"
	"kai/node/internal/test/judge"
	"kai/node/internal/test/rig"
)

// hibernating prepares places for so many nodes, of which three bootstrap a cluster.
func hibernating(t *testing.T, places int, bucket string, env ...string) *cluster {
	t.Helper()
	c := prepare(t, places, withBucket(bucket, append([]string{"KAI_HIBERNATE=true"}, env...)...)...)
	c.Configure(3)
	c.MustStart(c.Nodes[:3]...)
	return c
}

func (c *cluster) countLogged(text string) (count int) {
	for _, n := range c.Nodes {
		count += strings.Count(n.Logged(), text)
	}
	return count
}

// hibernate stops the live nodes, so many at a time, and expects a hibernation.
func (c *cluster) hibernate(atOnce int) {
	c.T.Helper()
	before := c.countLogged(rig.HibernatedLine)
	for nodes := range slices.Chunk(c.Live(), atOnce) {
		c.stopTogether(nodes...)
	}
	if c.countLogged(rig.HibernatedLine) == before || c.anyLogged(notBackedUp) {
		c.T.Fatal("the cluster did not hibernate cleanly")
	}
}

func (c *cluster) mustBeGeneration(want uint32) {
	c.T.Helper()
	for _, n := range c.Live() {
		if st, err := n.Status(); err != nil || st.Cluster.Generation != want {
			c.T.Fatalf("node %s is in generation %d, not %d: %v", n.Name, st.Cluster.Generation, want, err)
		}
	}
}

func TestHibernationS3(t *testing.T) {
	rig.Wanted(t)
	scaleThroughZero(t, buckettest.S3(t), "KAI_BACKUP_KEY=AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=")
}

func TestHibernationGCS(t *testing.T) {
	rig.Wanted(t)
	scaleThroughZero(t, buckettest.GCS(t), "KAI_BACKUP_CONTINUOUS=1s", "KAI_BACKUP_INTERVAL=1h")
}

// scaleThroughZero scales 3, 0, 5, 0, 1 with empty disks and no command, while clients keep one history.
func scaleThroughZero(t *testing.T, bucket string, env ...string) {
	c := hibernating(t, 5, bucket, env...)
	l := c.load(rig.Seed(t), c.Nodes...)
	tokens, deleted := map[string]uint64{}, []string(nil)
	for round, size := range []int{5, 1} {
		keys := c.fill(0, fmt.Sprint("round", round), 100)
		cl := c.Client(0)
		for _, key := range keys[:50] {
			tokens[key] = mustGet(t, cl, key, judge.ValueOf(key))
		}
		for _, key := range keys[50:] {
			must(t, cl, "DELETED", rig.Command{Verb: "delete", Key: key})
		}
		deleted = append(deleted, keys[50:]...)
		l.advance(t, enough)

		c.hibernate(len(c.Nodes))
		c.destroy()
		if size == 1 {
			c.resumeAlone(c.Nodes[0])
		} else {
			c.MustStart(c.Nodes[:size]...)
		}
		c.mustBeGeneration(uint32(round + 2))

		cl = c.Client(size - 1)
		for key, token := range tokens {
			if now := mustGet(t, cl, key, judge.ValueOf(key)); now != token {
				t.Errorf("%s has cas token %d; it was %d", key, now, token)
			}
		}
		if back, err := c.Nodes[0].ReadBack(deleted); err != nil || len(back) > 0 {
			t.Errorf("%d deleted keys are back: %v", len(back), err)
		}
	}
	cl := c.Client(0)
	for key, token := range tokens {
		must(t, cl, "STORED", rig.Command{Verb: "cas", Key: key, Value: "new", Token: token})
	}
	l.advance(t, enough)
	l.verify(t, c)
}

// TestHibernationOldDisks covers the nodes that return with their disks: first, too late, and too few.
func TestHibernationOldDisks(t *testing.T) {
	c := hibernating(t, 4, "file://"+t.TempDir())
	old, newcomer := c.Nodes[:3], c.Nodes[3]
	keys := c.fill(0, "first", 100)
	for _, n := range old {
		c.stopTogether(n)
		c.MustStart(n)
		c.awaitLinks()
	}
	for _, n := range old {
		for line := range strings.Lines(n.Logged()) {
			if strings.Contains(line, "hibernat") {
				t.Fatalf("node %s considered a hibernation during a rolling restart: %s", n.Name, line)
			}
		}
	}

	c.hibernate(1)
	c.MustStart(old...)
	c.mustBeGeneration(1)
	keys = append(keys, c.fill(1, "second", 100)...)

	c.hibernate(1)
	c.resumeAlone(newcomer)
	must(t, c.Client(3), "DELETED", rig.Command{Verb: "delete", Key: keys[0]})
	c.MustStart(old...)
	c.mustBeGeneration(2)
	for i, n := range old {
		must(t, c.Client(i), "END", rig.Command{Verb: "get", Key: keys[0]})
		for _, name := range []string{"node.json", "founding.json", "log"} {
			if _, err := os.Stat(filepath.Join(n.Data, "superseded", name)); err != nil {
				t.Errorf("node %s has not kept its old data: %v", n.Name, err)
			}
		}
	}
	rig.Eventually(t, rig.Slow, "the old nodes hold partitions again", func() error { return c.Balanced(3 * 16) })

	c.hibernate(len(c.Nodes))
	c.resumeAlone(old[0], "KAI_REPLACE_AFTER=1s")
	c.mustBeGeneration(3)
	c.holds(keys[1:])

	// The data that the losers set aside still runs, with another bucket.
	old[0].Kill()
	rescue := "KAI_BACKUP_URL=file://" + t.TempDir()
	for _, n := range old[1:] {
		n.Data, n.Env = filepath.Join(n.Data, "superseded"), append(n.Env, rescue)
	}
	before := map[*rig.Node]int{} // an earlier start may have logged the same advice
	for _, n := range old[1:] {
		before[n] = len(n.Logged())
		c.MustLaunch(n)
	}
	for _, n := range old[1:] { // the disks may have seen different states of their hibernation
		rig.Eventually(t, rig.Slow, "the node reports its bucket", func() error {
			if ready, _ := n.Readyz(); !ready && !strings.Contains(n.Logged()[before[n]:], "kai backup register") {
				return errors.New("it has not")
			}
			return nil
		})
		c.MustKai("backup", "register", "--confirm", "e2e", "--admin", n.Admin())
	}
	c.mustBecomeReady(old[1:]...)
	c.mustBeGeneration(1)
	c.holds(keys)
}

// TestHibernationInterrupted kills the nodes while the bucket refuses their snapshot.
func TestHibernationInterrupted(t *testing.T) {
	dir := t.TempDir()
	// Without a delay, a node exits without hibernating if its signal arrives before those of its peers.
	c := hibernating(t, 4, "file://"+dir, "KAI_SHUTDOWN_DELAY="+rig.Slow.String())
	old, newcomer := c.Nodes[:3], c.Nodes[3]
	keys := c.fill(0, "key", 100)
	if err := os.WriteFile(filepath.Join(dir, "packs"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, n := range old {
		n.Signal(syscall.SIGTERM)
	}
	rig.Eventually(t, rig.Slow, "the hibernation has begun", func() error {
		for _, n := range old {
			if _, text := n.Readyz(); !strings.Contains(text, "hibernating") {
				return errors.New(text)
			}
		}
		return nil
	})
	for _, n := range old {
		n.Kill()
	}
	if err := errors.Join(os.Remove(filepath.Join(dir, "packs")), newcomer.Start()); err != nil {
		t.Fatal(err)
	}
	rig.Eventually(t, rig.Slow, "an empty node waits for an operator", func() error {
		if ready, text := newcomer.Readyz(); ready || !strings.Contains(text, "kai backup seal --lost") {
			return errors.New(text)
		}
		return nil
	})
	c.Again()
	c.mustBeGeneration(1)
	if c.anyLogged(rig.HibernatedLine) {
		t.Error("the hibernation was not interrupted")
	}
	c.holds(keys)
}

// TestHibernationInGroup scales an Auto Scaling group in by one, to zero, and back to two.
func TestHibernationInGroup(t *testing.T) {
	cloud := cloudtest.NewAWS()
	defer cloud.Close()
	c, bucket := prepare(t, 6), "file://"+t.TempDir()
	launch := func(nodes []*rig.Node) {
		for _, n := range nodes {
			c.launch(cloud, n, []string{"a"}, withBucket(bucket, "KAI_HIBERNATE=true", "KAI_CLUSTER=e2e",
				"KAI_BOOTSTRAP_EXPECT=3", "KAI_DISCOVERY=aws:asg="+cloud.Group, "KAI_DRAIN_TIMEOUT=20s"))
		}
		for _, n := range nodes {
			c.mustBecomeReady(n) // fewer than three wait for a third before they resume
		}
	}
	scaleIn := func(nodes []*rig.Node) {
		for _, n := range nodes {
			cloud.ScaleIn("i-" + n.Name)
		}
		for _, n := range nodes {
			err := n.End(0, 3*rig.Slow)
			if _, completed := cloud.Lifecycle("i-" + n.Name); err != nil || completed.IsZero() {
				t.Fatalf("node %s: %v, hook completed at %v", n.Name, err, completed)
			}
		}
	}
	launch(c.Nodes[:4])
	keys := c.fill(0, "key", 100)
	if scaleIn(c.Nodes[3:4]); c.anyLogged("hibernat") {
		t.Fatal("an ordinary scale-in triggered a hibernation")
	}
	late := c.writeUntilStopped()
	scaleIn(c.Nodes[:3])
	keys = append(keys, late()...)
	launch(c.Nodes[4:])
	c.mustBeGeneration(2)
	c.holds(keys)
}

// TestHibernationTime reports how long three nodes with RECORDS records take to hibernate and to resume: first with no
// earlier snapshot, then with one and a hundredth of the records written since.
func TestHibernationTime(t *testing.T) {
	rig.Wanted(t)
	count, bucket := records(t), buckettest.S3(t)
	c := hibernating(t, 3, bucket, "KAI_PARTITIONS=1024")
	c.loadRecords(count)
	cycle := func(what string) {
		began := time.Now()
		c.hibernate(len(c.Nodes))
		stopped := time.Since(began)
		c.destroy()
		began = time.Now()
		c.MustStart(c.Nodes...)
		t.Logf("%d records, %s: hibernated in %.1f s, resumed on empty nodes in %.1f s",
			count, what, stopped.Seconds(), time.Since(began).Seconds())
		c.checkRecords(count)
	}
	cycle("no earlier snapshot")
	c.MustKai("backup", "create", "--url", bucket, "--admin", c.Nodes[0].Admin())
	c.loadRecords(count / 100)
	cycle("1% changed")
}
