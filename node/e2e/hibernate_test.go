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
)

const hibernatedLine = `"msg":"cluster hibernated`

// hibernating prepares places for so many nodes, of which three bootstrap a cluster.
func hibernating(t *testing.T, places int, bucket string, env ...string) *cluster {
	t.Helper()
	c := prepare(t, places, withBucket(bucket, append([]string{"KAI_HIBERNATE=true"}, env...)...)...)
	c.configure(3)
	c.mustStart(c.nodes[:3]...)
	return c
}

func (c *cluster) countLogged(text string) (count int) {
	for _, n := range c.nodes {
		count += strings.Count(n.logged(), text)
	}
	return count
}

// hibernate stops the live nodes, so many at a time, and expects a hibernation.
func (c *cluster) hibernate(atOnce int) {
	c.t.Helper()
	before := c.countLogged(hibernatedLine)
	for nodes := range slices.Chunk(c.live(), atOnce) {
		c.stopTogether(nodes...)
	}
	if c.countLogged(hibernatedLine) == before || c.anyLogged(notBackedUp) {
		c.t.Fatal("the cluster did not hibernate cleanly")
	}
}

func (c *cluster) mustBeGeneration(want uint32) {
	c.t.Helper()
	for _, n := range c.live() {
		if st, err := n.status(); err != nil || st.Cluster.Generation != want {
			c.t.Fatalf("node %s is in generation %d, not %d: %v", n.name, st.Cluster.Generation, want, err)
		}
	}
}

func TestHibernationS3(t *testing.T) {
	wanted(t)
	scaleThroughZero(t, buckettest.S3(t), "KAI_BACKUP_KEY=AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=")
}

func TestHibernationGCS(t *testing.T) {
	wanted(t)
	scaleThroughZero(t, buckettest.GCS(t), "KAI_BACKUP_CONTINUOUS=1s", "KAI_BACKUP_INTERVAL=1h")
}

// scaleThroughZero scales 3, 0, 5, 0, 1 with empty disks and no command, while clients keep one history.
func scaleThroughZero(t *testing.T, bucket string, env ...string) {
	c := hibernating(t, 5, bucket, env...)
	l := c.load(seed(t), c.nodes...)
	tokens, deleted := map[string]uint64{}, []string(nil)
	for round, size := range []int{5, 1} {
		keys := c.fill(0, fmt.Sprint("round", round), 100)
		cl := c.client(0)
		for _, key := range keys[:50] {
			tokens[key] = mustGet(t, cl, key, valueOf(key))
		}
		for _, key := range keys[50:] {
			must(t, cl, "DELETED", command{verb: "delete", key: key})
		}
		deleted = append(deleted, keys[50:]...)
		l.advance(t, enough)

		c.hibernate(len(c.nodes))
		c.destroy()
		if size == 1 {
			c.resumeAlone(c.nodes[0])
		} else {
			c.mustStart(c.nodes[:size]...)
		}
		c.mustBeGeneration(uint32(round + 2))

		cl = c.client(size - 1)
		for key, token := range tokens {
			if now := mustGet(t, cl, key, valueOf(key)); now != token {
				t.Errorf("%s has cas token %d; it was %d", key, now, token)
			}
		}
		if back, err := c.nodes[0].readBack(deleted); err != nil || len(back) > 0 {
			t.Errorf("%d deleted keys are back: %v", len(back), err)
		}
	}
	cl := c.client(0)
	for key, token := range tokens {
		must(t, cl, "STORED", command{verb: "cas", key: key, value: "new", token: token})
	}
	l.advance(t, enough)
	l.verify(t, c)
}

// TestHibernationOldDisks covers the nodes that return with their disks: first, too late, and too few.
func TestHibernationOldDisks(t *testing.T) {
	c := hibernating(t, 4, "file://"+t.TempDir())
	old, newcomer := c.nodes[:3], c.nodes[3]
	keys := c.fill(0, "first", 100)
	for _, n := range old {
		c.stopTogether(n)
		c.mustStart(n)
		c.awaitLinks()
	}
	for _, n := range old {
		for line := range strings.Lines(n.logged()) {
			if strings.Contains(line, "hibernat") {
				t.Fatalf("node %s considered a hibernation during a rolling restart: %s", n.name, line)
			}
		}
	}

	c.hibernate(1)
	c.mustStart(old...)
	c.mustBeGeneration(1)
	keys = append(keys, c.fill(1, "second", 100)...)

	c.hibernate(1)
	c.resumeAlone(newcomer)
	must(t, c.client(3), "DELETED", command{verb: "delete", key: keys[0]})
	c.mustStart(old...)
	c.mustBeGeneration(2)
	for i, n := range old {
		must(t, c.client(i), "END", command{verb: "get", key: keys[0]})
		for _, name := range []string{"node.json", "founding.json", "log"} {
			if _, err := os.Stat(filepath.Join(n.data, "superseded", name)); err != nil {
				t.Errorf("node %s has not kept its old data: %v", n.name, err)
			}
		}
	}
	eventually(t, slow, "the old nodes hold partitions again", func() error { return c.balanced(3 * 16) })

	c.hibernate(len(c.nodes))
	c.resumeAlone(old[0], "KAI_REPLACE_AFTER=1s")
	c.mustBeGeneration(3)
	c.holds(keys[1:])

	// The data that the losers set aside still runs, with another bucket.
	old[0].kill()
	rescue := "KAI_BACKUP_URL=file://" + t.TempDir()
	for _, n := range old[1:] {
		n.data, n.env = filepath.Join(n.data, "superseded"), append(n.env, rescue)
	}
	for _, n := range old[1:] {
		c.mustLaunch(n)
	}
	for _, n := range old[1:] { // the disks may have seen different states of their hibernation
		eventually(t, slow, "the node reports its bucket", func() error {
			if ready, _ := n.readyz(); !ready && !strings.Contains(n.logged(), "kai backup register") {
				return errors.New("it has not")
			}
			return nil
		})
		c.mustKai("backup", "register", "--confirm", "e2e", "--admin", n.admin())
	}
	c.mustBecomeReady(old[1:]...)
	c.mustBeGeneration(1)
	c.holds(keys)
}

// TestHibernationInterrupted kills the nodes while the bucket refuses their snapshot.
func TestHibernationInterrupted(t *testing.T) {
	dir := t.TempDir()
	// Without a delay, a node exits without hibernating if its signal arrives before those of its peers.
	c := hibernating(t, 4, "file://"+dir, "KAI_SHUTDOWN_DELAY="+slow.String())
	old, newcomer := c.nodes[:3], c.nodes[3]
	keys := c.fill(0, "key", 100)
	if err := os.WriteFile(filepath.Join(dir, "packs"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, n := range old {
		n.signal(syscall.SIGTERM)
	}
	eventually(t, slow, "the hibernation has begun", func() error {
		for _, n := range old {
			if _, text := n.readyz(); !strings.Contains(text, "hibernating") {
				return errors.New(text)
			}
		}
		return nil
	})
	for _, n := range old {
		n.kill()
	}
	if err := errors.Join(os.Remove(filepath.Join(dir, "packs")), newcomer.start()); err != nil {
		t.Fatal(err)
	}
	eventually(t, slow, "an empty node waits for an operator", func() error {
		if ready, text := newcomer.readyz(); ready || !strings.Contains(text, "kai backup seal --lost") {
			return errors.New(text)
		}
		return nil
	})
	c.again()
	c.mustBeGeneration(1)
	if c.anyLogged(hibernatedLine) {
		t.Error("the hibernation was not interrupted")
	}
	c.holds(keys)
}

// TestHibernationInGroup scales an Auto Scaling group in by one, to zero, and back to two.
func TestHibernationInGroup(t *testing.T) {
	cloud := cloudtest.NewAWS()
	defer cloud.Close()
	c, bucket := prepare(t, 6), "file://"+t.TempDir()
	launch := func(nodes []*node) {
		for _, n := range nodes {
			c.launch(cloud, n, []string{"a"}, withBucket(bucket, "KAI_HIBERNATE=true", "KAI_CLUSTER=e2e",
				"KAI_BOOTSTRAP_EXPECT=3", "KAI_DISCOVERY=aws:asg="+cloud.Group, "KAI_DRAIN_TIMEOUT=20s"))
		}
		for _, n := range nodes {
			c.mustBecomeReady(n) // fewer than three wait for a third before they resume
		}
	}
	scaleIn := func(nodes []*node) {
		for _, n := range nodes {
			cloud.ScaleIn("i-" + n.name)
		}
		for _, n := range nodes {
			err := n.end(0, 3*slow)
			if _, completed := cloud.Lifecycle("i-" + n.name); err != nil || completed.IsZero() {
				t.Fatalf("node %s: %v, hook completed at %v", n.name, err, completed)
			}
		}
	}
	launch(c.nodes[:4])
	keys := c.fill(0, "key", 100)
	if scaleIn(c.nodes[3:4]); c.anyLogged("hibernat") {
		t.Fatal("an ordinary scale-in triggered a hibernation")
	}
	late := c.writeUntilStopped()
	scaleIn(c.nodes[:3])
	keys = append(keys, late()...)
	launch(c.nodes[4:])
	c.mustBeGeneration(2)
	c.holds(keys)
}

// TestHibernationTime reports how long three nodes with RECORDS records take to hibernate and to resume: first with no
// earlier snapshot, then with one and a hundredth of the records written since.
func TestHibernationTime(t *testing.T) {
	wanted(t)
	count, bucket := records(t), buckettest.S3(t)
	c := hibernating(t, 3, bucket, "KAI_PARTITIONS=1024")
	c.loadRecords(count)
	cycle := func(what string) {
		began := time.Now()
		c.hibernate(len(c.nodes))
		stopped := time.Since(began)
		c.destroy()
		began = time.Now()
		c.mustStart(c.nodes...)
		t.Logf("%d records, %s: hibernated in %.1f s, resumed on empty nodes in %.1f s",
			count, what, stopped.Seconds(), time.Since(began).Seconds())
		c.checkRecords(count)
	}
	cycle("no earlier snapshot")
	c.mustKai("backup", "create", "--url", bucket, "--admin", c.nodes[0].admin())
	c.loadRecords(count / 100)
	cycle("1% changed")
}
