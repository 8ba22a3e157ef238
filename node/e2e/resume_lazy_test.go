//go:build linux

package e2e

import (
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"testing"
)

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
	c := hibernating(t, 3, "file://"+t.TempDir(), "KAI_PARTITIONS=16")
	c.awaitVersion(3, 0)
	const records = 6000
	c.loadRecords(records)
	ballast, doomed := c.withLargeBallast(), c.fill(0, "doomed", 50)
	l := c.load(seed(t), c.nodes...)
	l.advance(t, enough)
	c.hibernate(3)
	c.destroy()

	startSlowly := func() {
		for _, n := range c.nodes {
			c.mustLaunch(n, slowLoad)
		}
		c.mustBecomeReady(c.nodes...)
		c.mustBeLoading()
	}
	startSlowly()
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
		cl := c.client(1)
		for key, value := range ballast {
			eventually(t, slow, "get "+key, func() error {
				if r, _ := cl.do(command{verb: "get", key: key}); r.value != value {
					return fmt.Errorf("%s%s, %d bytes", r.word, r.why, len(r.value))
				}
				return nil
			})
		}
		l.advance(t, enough)
	}
	l.advance(t, enough)
	for _, n := range c.nodes {
		n.kill()
	}
	c.nodes[0].mustBeRefusedBy(t, older(t, releasedBuild))
	startSlowly()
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

// mustBeRefusedBy starts another release on the stopped node's directory.
func (n *node) mustBeRefusedBy(t *testing.T, bin string) {
	t.Helper()
	n.bin = bin
	defer func() { n.bin = ""; n.kill() }()
	if err := n.start(); err != nil {
		t.Fatal(err)
	}
	eventually(t, slow, "the release refuses the directory", func() error {
		if !strings.Contains(n.logged(), "the table has format 3") {
			return errors.New(n.tail(3))
		}
		return nil
	})
}
