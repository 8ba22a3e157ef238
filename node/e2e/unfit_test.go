//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"kai/node/console"
	"kai/node/internal/test/rig"
)

// A node whose disk has failed goes on without a vote. It must not be given what another one hands over: such moves cannot end, and keep the others waiting.
func TestNodeWithoutAVoteIsGivenNothing(t *testing.T) {
	c := start(t, 5, "KAI_PARTITIONS=64", "KAI_MOVES=2", "KAI_REPLACE_AFTER=3s")
	rig.Eventually(t, rig.Slow, "all hold their share", func() error { return c.Balanced(192) })
	sick := c.Nodes[4]
	// The node may create a file while its directory is emptied, so that is moved away first.
	if err := errors.Join(os.Rename(sick.Data, sick.Data+".gone"), os.RemoveAll(sick.Data+".gone")); err != nil {
		t.Fatal(err)
	}
	rig.Eventually(t, rig.Slow, "it notices", func() error {
		if cl, err := rig.Dial(c.Nodes[0].Client()); err == nil {
			for i := range 200 {
				cl.Do(rig.Command{Verb: "set", Key: fmt.Sprint("k", i), Value: "v"})
			}
			cl.Close()
		}
		if ready, why := sick.Readyz(); ready || !strings.Contains(why, "does not vote") {
			return fmt.Errorf("ready %v %s", ready, why)
		}
		return nil
	})
	// What moves now must be served by the others: here a node joins.
	c.MustStart(c.Add())
	rig.Eventually(t, rig.Slow, "partitions move to the new node", func() error {
		own, err := c.Nodes[5].Own()
		if err == nil && own.Partitions == 0 {
			err = errors.New("it holds none")
		}
		return err
	})
	good := &rig.Cluster{Nodes: append(append([]*rig.Node{}, c.Nodes[:4]...), c.Nodes[5])}
	if err := good.Serves(); err != nil {
		t.Errorf("through the good nodes: %v", err)
	}
	began := time.Now()
	c.leave(c.Nodes[3], 20*time.Second)
	t.Logf("another has left after %.1f s", time.Since(began).Seconds())
}

// A node whose disk is full keeps what it has, and is given nothing: the moves would wait for room, and others for them. It is given its share when it has room.
func TestNodeWithAFullDiskIsGivenNothing(t *testing.T) {
	rig.Wanted(t)
	rig.NeedsRoot(t, "mount a small disk")
	c := prepare(t, 5, "KAI_PARTITIONS=64", "KAI_MOVES=2", "KAI_REPLACE_AFTER=3s")
	full := c.Nodes[4]
	rig.SmallDisk(t, full, 1024)
	c.found()
	rig.Eventually(t, rig.Slow, "all hold their share", func() error { return c.Balanced(192) })
	keys := c.fill(0, "small", 1000)
	before, err := full.Own()
	if err != nil {
		t.Fatal(err)
	}
	release := hog(t, full.Data, 8<<20)
	rig.Eventually(t, rig.Slow, "all nodes know of the full disk", func() error {
		for _, n := range c.Nodes {
			st, err := console.Client{Addr: n.Admin()}.Ring(t.Context())
			if err != nil {
				return err
			}
			for _, o := range st.Nodes {
				if o.ID == before.ID && o.State != console.NodeFull {
					return fmt.Errorf("node %s does not", n.Name)
				}
			}
		}
		return nil
	})
	c.leave(c.Nodes[3], 30*time.Second)
	if now, err := full.Own(); err != nil || now.Partitions != before.Partitions {
		t.Errorf("the full node held %d partitions, and holds %d (%v)", before.Partitions, now.Partitions, err)
	}
	release()
	rig.Eventually(t, rig.Slow, "all hold their share again", func() error { return c.Balanced(192) })
	c.holds(keys)
}
