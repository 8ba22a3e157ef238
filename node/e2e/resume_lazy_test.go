//go:build linux

package e2e

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"

	"kai/node/internal/test/rig"
)

// withLog adds the settings without which a node does not serve while loading.
func withLog(more ...string) []string {
	return append(more, "KAI_BACKUP_CONTINUOUS=1s", "KAI_BACKUP_INTERVAL=1h")
}

// withLargeBallast stores enough for a resume to serve before it has loaded, and returns the keys and values.
func (c *cluster) withLargeBallast() map[string]string {
	c.T.Helper()
	cl, values := c.Client(0), map[string]string{}
	for i := range 600 {
		var value strings.Builder
		for value.Len() < 64<<10 {
			value.WriteString(rand.Text())
		}
		key := fmt.Sprint("ballast", i)
		values[key] = value.String()
		must(c.T, cl, "STORED", rig.Command{Verb: "set", Key: key, Value: values[key]})
	}
	return values
}

func (c *cluster) checkLargeBallast(values map[string]string) {
	c.T.Helper()
	cl := c.Client(1)
	for key, value := range values {
		mustGet(c.T, cl, key, value)
	}
}

// startSlowly starts all nodes with a load that takes minutes.
func (c *cluster) startSlowly() {
	c.T.Helper()
	for _, n := range c.Nodes {
		c.MustLaunch(n, withLog(slowLoad)...)
	}
	c.mustBecomeReady(c.Nodes...)
	c.mustBeLoading()
}

func (c *cluster) mustBeLoading() {
	c.T.Helper()
	for _, n := range c.Live() {
		if out, err := c.Kai("status", "--admin", n.Admin()); !strings.Contains(out, "keys are read from the bucket") {
			c.T.Fatalf("node %s is not loading: %v\n%s", n.Name, err, out)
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
	l := c.load(rig.Seed(t), c.Nodes...)
	l.advance(t, enough)
	c.hibernate(3)
	c.destroy()

	c.startSlowly()
	cl := c.Client(0)
	for _, key := range doomed {
		must(t, cl, "DELETED", rig.Command{Verb: "delete", Key: key})
	}
	ballast["ballast0"] = "replaced"
	must(t, cl, "STORED", rig.Command{Verb: "set", Key: "ballast0", Value: "replaced"})
	check := func() {
		c.checkRecords(records)
		if back, err := c.Nodes[0].ReadBack(doomed); err != nil || len(back) > 0 {
			t.Errorf("%d deleted keys are back: %v", len(back), err)
		}
		c.checkLargeBallast(ballast)
		l.advance(t, enough)
	}
	l.advance(t, enough)
	for _, n := range c.Nodes {
		n.Kill()
	}
	c.startSlowly()
	check()
	c.mustBeLoading()

	for _, n := range c.Nodes {
		n.Kill()
	}
	c.MustStart(c.Nodes...)
	c.hibernate(3)
	c.destroy()
	c.MustStart(c.Nodes...)
	c.mustBeGeneration(3)
	check()
	l.verify(t, c)
}
