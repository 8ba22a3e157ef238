//go:build linux

package e2e

import (
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"testing"
)

// withLog adds the settings without which a node does not serve while loading.
func withLog(more ...string) []string {
	return append(more, "KAI_BACKUP_CONTINUOUS=1s", "KAI_BACKUP_INTERVAL=1h")
}

// withLargeBallast stores enough for a resume to serve before it has loaded, and returns the keys and values.
func (c *cluster) withLargeBallast() map[string]string {
	c.t.Helper()
	cl, values := c.client(0), map[string]string{}
	for i := range 600 {
		var value strings.Builder
		for value.Len() < 64<<10 {
			value.WriteString(rand.Text())
		}
		key := fmt.Sprint("ballast", i)
		values[key] = value.String()
		must(c.t, cl, "STORED", command{verb: "set", key: key, value: values[key]})
	}
	return values
}

func (c *cluster) checkLargeBallast(values map[string]string) {
	c.t.Helper()
	cl := c.client(1)
	for key, value := range values {
		mustGet(c.t, cl, key, value)
	}
}

// startSlowly starts all nodes with a load that takes minutes.
func (c *cluster) startSlowly() {
	c.t.Helper()
	for _, n := range c.nodes {
		c.mustLaunch(n, withLog(slowLoad)...)
	}
	c.mustBecomeReady(c.nodes...)
	c.mustBeLoading()
}

func (c *cluster) mustBeLoading() {
	c.t.Helper()
	for _, n := range c.live() {
		if out, err := c.kai("status", "--admin", n.admin()); !strings.Contains(out, "keys are read from the bucket") {
			c.t.Fatalf("node %s is not loading: %v\n%s", n.name, err, out)
		}
	}
}

// TestResumeServesWhileLoading scales 3, 0, 3, 0, 3 while clients write. The second cluster never finishes its load
// before it is killed, and hibernates right after its restart.
func TestResumeServesWhileLoading(t *testing.T) {
	c := hibernating(t, 3, "file://"+t.TempDir(), withLog()...)
	c.awaitVersion(latestVersion, 0)
	const records = 6000
	c.loadRecords(records)
	ballast, doomed := c.withLargeBallast(), c.fill(0, "doomed", 50)
	l := c.load(seed(t), c.nodes...)
	l.advance(t, enough)
	c.hibernate(3)
	c.destroy()

	c.startSlowly()
	cl := c.client(0)
	for _, key := range doomed {
		must(t, cl, "DELETED", command{verb: "delete", key: key})
	}
	ballast["ballast0"] = "replaced"
	must(t, cl, "STORED", command{verb: "set", key: "ballast0", value: "replaced"})
	check := func() {
		c.checkRecords(records)
		if back, err := c.nodes[0].readBack(doomed); err != nil || len(back) > 0 {
			t.Errorf("%d deleted keys are back: %v", len(back), err)
		}
		c.checkLargeBallast(ballast)
		l.advance(t, enough)
	}
	l.advance(t, enough)
	for _, n := range c.nodes {
		n.kill()
	}
	c.nodes[0].mustBeRefusedBy(t, older(t, secondRelease), 3)
	c.startSlowly()
	check()
	c.mustBeLoading()

	for _, n := range c.nodes {
		n.kill()
	}
	c.mustStart(c.nodes...)
	c.hibernate(3)
	c.destroy()
	c.mustStart(c.nodes...)
	c.mustBeGeneration(3)
	check()
	l.verify(t, c)
}

// TestResumeFromASnapshotOfSecondRelease serves a snapshot of 0.2.0 while loading it. The next generations reuse its
// packs, so that release refuses their snapshots, and leaves the hibernation to this build.
func TestResumeFromASnapshotOfSecondRelease(t *testing.T) {
	release := older(t, secondRelease)
	bucket := "file://" + t.TempDir()
	c := prepare(t, 3, withBucket(bucket, "KAI_HIBERNATE=true")...)
	c.configure(3)
	use := func(bin string) {
		for _, n := range c.nodes {
			n.bin = bin
		}
	}
	use(release)
	c.mustStart(c.nodes...)
	const records = 2000
	c.loadRecords(records)
	ballast := c.withLargeBallast()
	c.hibernate(3)
	c.destroy()

	use("")
	c.startSlowly()
	c.checkRecords(records)
	c.checkLargeBallast(ballast)
	c.mustBeLoading()
	for _, n := range c.nodes {
		n.kill()
	}
	for _, n := range c.nodes {
		c.mustLaunch(n, withLog()...)
	}
	c.mustBecomeReady(c.nodes...)
	c.hibernate(3)
	c.destroy()
	c.mustStart(c.nodes...) // without a log, so that only the manifest has the new format
	c.hibernate(3)
	c.destroy()

	use(release)
	for _, n := range c.nodes {
		c.mustLaunch(n)
	}
	for _, n := range c.nodes {
		eventually(t, slow, "the release refuses the snapshot", func() error {
			if !strings.Contains(n.logged(), "format 4") {
				return errors.New(n.tail(3))
			}
			return nil
		})
	}
	t.Log(c.nodes[0].tail(2))
	c.destroy()
	use("")
	c.mustStart(c.nodes...)
	c.mustBeGeneration(4)
	c.checkRecords(records)
	c.checkLargeBallast(ballast)
	c.destroy()

	// The way back that the manual describes.
	file := t.TempDir() + "/all.jsonl"
	c.mustKai("export", "--snapshot", "latest", "--url", bucket, file)
	use(release)
	fresh := "KAI_BACKUP_URL=file://" + t.TempDir()
	for _, n := range c.nodes {
		c.mustLaunch(n, fresh)
	}
	c.mustBecomeReady(c.nodes...)
	mustData(t, c.nodes[0].client(), "", "import", file)
	c.checkRecords(records)
	c.checkLargeBallast(ballast)
}

// mustBeRefusedBy starts another release on the stopped node's directory, whose table has that format.
func (n *node) mustBeRefusedBy(t *testing.T, bin string, format int) {
	t.Helper()
	n.bin = bin
	defer func() { n.bin = ""; n.kill() }()
	if err := n.start(); err != nil {
		t.Fatal(err)
	}
	eventually(t, slow, "the release refuses the directory", func() error {
		if !strings.Contains(n.logged(), fmt.Sprint("the table has format ", format)) {
			return errors.New(n.tail(3))
		}
		return nil
	})
}
