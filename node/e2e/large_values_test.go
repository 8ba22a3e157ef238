//go:build linux

package e2e

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"kai/node/internal/test/cgroup"
	"kai/node/internal/test/rig"
)

const (
	littleMemory     = 256 << 20
	largeKeys        = 160
	largeConnections = 4
)

// startConfined starts each node in a memory cgroup of its own.
func startConfined(t *testing.T, nodes int, env ...string) *cluster {
	rig.Wanted(t)
	rig.NeedsRoot(t, "make a cgroup")
	groups := make([]cgroup.Group, nodes)
	for i := range groups { // first, so that they are removed after the nodes have ended
		group, err := cgroup.LimitMemory(fmt.Sprint("kai-e2e-", os.Getpid(), "-", t.Name(), "-", i), littleMemory)
		if err != nil {
			t.Skipf("SKIPPED: this machine cannot limit memory with a cgroup: %v", err)
		}
		t.Cleanup(func() { _ = group.Remove() })
		groups[i] = group
	}
	c := prepare(t, nodes, env...)
	for i, n := range c.Nodes {
		n.Wrap = []string{"sh", "-c", `echo $$ >"$0" && exec "$@"`, filepath.Join(string(groups[i]), "cgroup.procs")}
	}
	c.found()
	c.awaitVersion(latestVersion, 0)
	c.awaitLinks()
	return c
}

// exchange is a request for one key and its whole reply. In both, KEY stands for the key and DATA for the value.
type exchange struct{ request, reply string }

// pipelineAll has a few connections pipeline e for all keys, each followed by last.
func (c *cluster) pipelineAll(value []byte, e, last exchange) {
	c.T.Helper()
	var all errgroup.Group
	for conn := range largeConnections {
		expand := func(each, end string) (parts net.Buffers) {
			for i := conn; i < largeKeys; i += largeConnections {
				text := strings.ReplaceAll(each, "KEY", fmt.Sprintf("%03d", i))
				before, after, hasValue := strings.Cut(text, "DATA")
				if parts = append(parts, []byte(before)); hasValue {
					parts = append(parts, value, []byte(after))
				}
			}
			return append(parts, []byte(end))
		}
		all.Go(func() error {
			n := c.Nodes[conn%len(c.Nodes)]
			return expectReplies(n, expand(e.request, last.request), expand(e.reply, last.reply))
		})
	}
	if err := all.Wait(); err != nil {
		c.T.Fatalf("%q: %v", e.request, err)
	}
}

// expectReplies sends requests without waiting, and compares the replies.
func expectReplies(n *rig.Node, requests, replies net.Buffers) error {
	nc, err := net.DialTimeout("tcp", n.Client(), rig.Patience)
	if err != nil {
		return err
	}
	defer func() { _ = nc.Close() }()
	_ = nc.SetDeadline(time.Now().Add(5 * rig.Slow))
	go func() { _, _ = requests.WriteTo(nc) }() // the reader reports failures
	in := bufio.NewReader(nc)
	for _, want := range replies {
		got := make([]byte, len(want))
		if _, err := io.ReadFull(in, got); err != nil || !bytes.Equal(got, want) {
			rest, _ := in.Peek(in.Buffered())
			return errors.Join(fmt.Errorf("node %s: got %.120q, want %.40q", n.Name, append(got, rest...), want), err)
		}
	}
	return nil
}

// binaryHeader returns the header of a request or response whose body is only a key.
func binaryHeader(magic, opcode, keyLen byte) string {
	header := [24]byte{0: magic, 1: opcode, 3: keyLen, 11: keyLen}
	return string(header[:])
}

// smallCommandsOnLargeValues checks that commands of a few bytes succeed on values of 1 MB, in the least memory and
// with the default request timeout. Executing one such pipeline at once would take several times that memory.
func smallCommandsOnLargeValues(t *testing.T, nodes int) {
	c := startConfined(t, nodes, "KAI_PARTITIONS=4", "KAI_EXPIRATION=true", "KAI_FLUSH_ALL=true")
	value := make([]byte, 1_000_000)
	_, _ = rand.Read(value) // never fails
	run := func(all ...exchange) {
		t.Helper()
		for _, e := range all {
			c.pipelineAll(value, e, exchange{"mn\r\n", "MN\r\n"})
		}
	}
	load := exchange{"set KEY 0 0 1000000\r\nDATA\r\n", "STORED\r\n"}
	missing := exchange{"get KEY\r\n", "END\r\n"}
	run(load,
		exchange{"touch KEY 3600\r\n", "TOUCHED\r\n"},
		exchange{"touch KEY 3601 noreply\r\n", ""},
		exchange{"gat 3602 KEY\r\n", "VALUE KEY 0 1000000\r\nDATA\r\nEND\r\n"},
		exchange{"cas KEY 0 0 1 1\r\nv\r\n", "EXISTS\r\n"},
		exchange{"add KEY 0 0 1\r\nv\r\n", "NOT_STORED\r\n"},
		exchange{"incr KEY 1\r\n", "CLIENT_ERROR cannot increment or decrement non-numeric value\r\n"},
		exchange{"append KEY 0 0 1\r\na\r\n", "STORED\r\n"},
		exchange{"ms KEY 1 MP q\r\np\r\n", ""},
		exchange{"mg KEY T3603 v\r\n", "VA 1000002\r\npDATAa\r\n"},
		exchange{"delete KEY\r\n", "DELETED\r\n"},
		load,
		// The get and the second set must not overtake the first set, which has to wait for its turn.
		exchange{
			"set KEY 0 0 1\r\n1\r\nget KEY\r\nset KEY 0 0 1\r\n2\r\n",
			"STORED\r\nVALUE KEY 0 1\r\n1\r\nEND\r\nSTORED\r\n",
		},
		exchange{"get KEY\r\n", "VALUE KEY 0 1\r\n2\r\nEND\r\n"},
		load)

	const quietDelete, noop = 0x14, 0x0a
	c.pipelineAll(value, exchange{binaryHeader(0x80, quietDelete, 3) + "KEY", ""},
		exchange{binaryHeader(0x80, noop, 0), binaryHeader(0x81, noop, 0)})
	run(missing, load)

	flushes := net.Buffers{[]byte("flush_all\r\nflush_all\r\n")}
	if err := expectReplies(c.Nodes[0], flushes, net.Buffers{[]byte("OK\r\nOK\r\n")}); err != nil {
		t.Fatal(err)
	}
	for _, n := range c.Nodes {
		rig.Eventually(t, 2*rig.Slow, "node "+n.Name+" reclaims the flushed values",
			func() error { return holdsNothing(n) })
	}
	run(missing)
}

func holdsNothing(n *rig.Node) error {
	nc, err := net.DialTimeout("tcp", n.Client(), rig.Patience)
	if err != nil {
		return err
	}
	defer func() { _ = nc.Close() }()
	_ = nc.SetDeadline(time.Now().Add(rig.Patience))
	_, _ = io.WriteString(nc, "stats\r\nquit\r\n") // the read reports failures
	if stats, err := io.ReadAll(nc); err != nil || !bytes.Contains(stats, []byte("STAT curr_items 0\r\n")) {
		return errors.Join(errors.New("curr_items is not 0"), err)
	}
	return nil
}

func TestLargeValuesOnOneSmallNode(t *testing.T) { smallCommandsOnLargeValues(t, 1) }

func TestLargeValuesOnThreeSmallNodes(t *testing.T) { smallCommandsOnLargeValues(t, 3) }
