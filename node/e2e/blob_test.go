//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"kai/node/internal/test/rig"
)

// TestLargeValuesAcrossUpgrade checks that large values go to blob files only once all nodes are upgraded. Until then
// a node can be rolled back; afterwards the released build refuses its directory and leaves it intact.
func TestLargeValuesAcrossUpgrade(t *testing.T) {
	released := rig.Older(t, rig.FirstRelease)
	c := prepare(t, 3, "KAI_PARTITIONS=16", "KAI_DRAIN_TIMEOUT=0s")
	for _, n := range c.Nodes {
		n.Bin = released
	}
	c.found()
	first := c.Nodes[0]
	values := map[string]string{}
	write := func(prefix, fill string) {
		t.Helper()
		cl := c.Client(0)
		for _, size := range []int{10_000, 100_000, 1_000_000} {
			key := fmt.Sprint(prefix, size)
			values[key] = strings.Repeat(fill, size)
			must(t, cl, "STORED", rig.Command{Verb: "set", Key: key, Value: values[key]})
		}
	}
	stop := func(n *rig.Node) { // which writes the overlay to the table
		t.Helper()
		if err := n.Stop(); err != nil {
			t.Fatal(err)
		}
	}
	resume := func(n *rig.Node, bin string) {
		t.Helper()
		n.Bin = bin
		c.MustStart(n)
		c.MustServe()
		cl := c.Client(0)
		for key, want := range values {
			if r, _ := cl.Do(rig.Command{Verb: "get", Key: key}); r.Value != want {
				t.Fatalf("%s: %d bytes, %s %s", key, len(r.Value), r.Word, r.Why)
			}
		}
	}
	change := func(n *rig.Node, bin string) {
		t.Helper()
		stop(n)
		resume(n, bin)
	}

	write("kept-", "a")
	write("replaced-", "b")
	change(first, "")
	write("mixed-", "c")
	change(first, released)
	for _, n := range c.Nodes {
		change(n, "")
	}
	rig.Eventually(t, rig.Slow, "the cluster is upgraded", func() error {
		if !strings.Contains(first.Logged(), "all nodes are upgraded") {
			return errors.New("not logged")
		}
		return nil
	})
	write("replaced-", "d")
	stop(first)
	if files, _ := filepath.Glob(filepath.Join(first.Data, "blobs", "*.blob")); len(files) == 0 {
		t.Fatal("there is no blob file")
	}

	first.Bin = released
	if err := first.Start(); err != nil {
		t.Fatal(err)
	}
	rig.Eventually(t, rig.Slow, "the released build exits", func() error {
		if _, ok := first.Running(); ok {
			return errors.New("it runs")
		}
		return nil
	})
	if said := first.Tail(3); !strings.Contains(said, "read sstate: json: cannot unmarshal number") {
		t.Errorf("the released build does not refuse as documented: %s", said)
	}
	first.Kill()
	resume(first, "")
	first.Kill()
	resume(first, "")
}
