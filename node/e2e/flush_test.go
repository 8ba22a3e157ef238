//go:build linux

package e2e

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// Nodes that have handed over what they held, and left, hold nothing that a flush_all would have to delete.
func TestFlushAllAfterNodesHaveLeft(t *testing.T) {
	c := start(t, 3, "KAI_PARTITIONS=16", "KAI_FLUSH_ALL=true", "KAI_REPLACE_AFTER=2s")
	c.MustStart(c.Add(), c.Add())
	rig.Eventually(t, rig.Slow, "all hold their share", func() error { return c.Balanced(48) })
	c.leave(c.Nodes[3], rig.Slow)
	c.leave(c.Nodes[4], rig.Slow)
	time.Sleep(3 * time.Second)
	c.flushAll(0)
}

// With a whole zone down, each partition still has a quorum, and flush_all works like any other write.
func TestFlushAllWithoutAZone(t *testing.T) {
	env := []string{"KAI_PARTITIONS=16", "KAI_FLUSH_ALL=true", "KAI_CACHE_BYTES=16MiB"}
	c := prepare(t, 6)
	for i, n := range c.Nodes {
		n.Env = append(slices.Clone(env), fmt.Sprintf("KAI_ZONE=z%d", i%3))
	}
	c.found()
	c.MustServe() // it stores a few keys
	c.Nodes[2].Kill()
	c.Nodes[5].Kill()
	c.MustServe()
	c.flushAll(0)
	cl := c.Client(1)
	for i := range 64 {
		must(t, cl, "END", rig.Command{Verb: "get", Key: fmt.Sprintf("serves-%d", i)})
	}
}

// Meanwhile two nodes join and take over their share, and another one is killed and started again.
func TestFlushAllWhileNodesComeAndGo(t *testing.T) {
	const count = 50_000
	c := start(t, 4, "KAI_PARTITIONS=64", "KAI_FLUSH_ALL=true", "KAI_CACHE_BYTES=16MiB")
	c.loadRecords(count)
	c.MustStart(c.Add(), c.Add())
	again := make(chan error, 1)
	time.AfterFunc(time.Second, func() {
		c.Nodes[1].Kill()
		again <- c.Nodes[1].Start()
	})
	c.flushAll(0)
	if err := <-again; err != nil {
		t.Fatal(err)
	}
	c.MustServe()
	cl := c.Client(2)
	for from := 0; from < count; from += 100 {
		keys := make([]string, 100)
		for i := range keys {
			keys[i] = recordKey(from + i)
		}
		rig.Eventually(t, rig.Slow, "gets", func() error {
			left, err := cl.Values(keys)
			if len(left) > 0 {
				t.Fatalf("%d of 100 records are left", len(left))
			}
			return err
		})
	}
}

// Behind a load balancer, the flush_all that replaces a delayed one may reach another node.
func TestFlushAllReplacedThroughAnotherNode(t *testing.T) {
	c := start(t, 3, "KAI_PARTITIONS=16", "KAI_FLUSH_ALL=true")
	c.MustServe()
	c.flushAllIn(0, 8)
	passed := time.Now().Add(10 * time.Second)
	c.flushAll(1)
	keys := c.fill(2, "kept", 20)
	cl := c.Client(2)
	left := func() int {
		values, err := cl.Values(keys)
		if err != nil {
			return -1
		}
		return len(values)
	}
	rig.Eventually(t, rig.Slow, "the first deadline has passed", func() error {
		if time.Now().After(passed) || left() == 0 {
			return nil
		}
		return errors.New("the flush is still pending")
	})
	c.holds(keys)
	c.flushAllIn(1, 1)
	rig.Eventually(t, rig.Slow, "a delayed flush that is not replaced runs", func() error {
		if n := left(); n != 0 {
			return fmt.Errorf("%d keys are left", n)
		}
		return nil
	})
}

// flushAll has node i flush all, which must work.
func (c *cluster) flushAll(i int) {
	c.T.Helper()
	c.flushAllIn(i, 0)
}

func (c *cluster) flushAllIn(i, seconds int) {
	c.T.Helper()
	conn, err := net.Dial("tcp", c.Nodes[i].Client())
	if err != nil {
		c.T.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprintf(conn, "flush_all %d\r\n", seconds)
	if line, err := bufio.NewReader(conn).ReadString('\n'); err != nil || strings.TrimSpace(line) != "OK" {
		c.T.Errorf("flush_all: %q %v", line, err)
	}
}
