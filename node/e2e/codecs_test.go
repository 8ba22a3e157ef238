//go:build linux

package e2e

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// converse sends request to n on a new connection and returns all replies, or the error.
func converse(n *rig.Node, request string) string {
	nc, err := net.Dial("tcp", n.Client())
	if err != nil {
		return err.Error()
	}
	defer nc.Close()
	_ = nc.SetDeadline(time.Now().Add(rig.Slow))
	_, _ = io.WriteString(nc, request)
	// A node that was delayed would take an earlier close for a client that has given up.
	reader := bufio.NewReader(nc)
	_, _ = reader.Peek(1)
	_ = nc.(*net.TCPConn).CloseWrite()
	replies, _ := io.ReadAll(reader)
	return string(replies)
}

// awaitUpgraded waits until every node accepts the operations that need an upgraded cluster.
func (c *cluster) awaitUpgraded() {
	c.T.Helper()
	for _, n := range c.Nodes {
		rig.Eventually(c.T, rig.Slow, "node "+n.Name+" knows that the cluster is upgraded", func() error {
			if got := converse(n, "md never-written I\r\n"); got != "NF\r\n" {
				return fmt.Errorf("got %q", got)
			}
			return nil
		})
	}
}

// mustReply expects the replies to a request. Like decided, it waits only while n cannot decide.
func (c *cluster) mustReply(n *rig.Node, request, want string) {
	c.T.Helper()
	var got string
	rig.Eventually(c.T, rig.Slow, fmt.Sprintf("node %s decides %q", n.Name, request), func() error {
		got = converse(n, request)
		if strings.Contains(got, "(not applied)") || strings.Contains(got, "(outcome unknown)") {
			return errors.New(got)
		}
		return nil
	})
	if got != want {
		c.T.Fatalf("node %s answers %q with %q, want %q", n.Name, request, got, want)
	}
}

// TestMetaAndBinary uses both protocols on keys that each node coordinates, and then follows a stale value through
// contending clients, a restore and a restart.
func TestMetaAndBinary(t *testing.T) {
	env := encryptedBucket(t)
	c := prepare(t, 3, append(env, "KAI_PARTITIONS=64", "KAI_DRAIN_TIMEOUT=0s", "KAI_BACKUP_INTERVAL=0s",
		"KAI_EXPIRATION=true", "KAI_REQUEST_TIMEOUT=10s")...)
	c.found().MustServe()
	c.awaitUpgraded()
	first := c.Nodes[0]
	for i := range 20 {
		key := fmt.Sprintf("k%02d", i)
		c.mustReply(first, "ms "+key+" 1\r\n1\r\nma "+key+" v\r\nmg "+key+" v t\r\n",
			"HD\r\nVA 1\r\n2\r\nVA 1 t-1\r\n2\r\n")
		set := func(token string) string {
			return converse(first, "\x80\x01\x00\x03\x08\x00\x00\x00\x00\x00\x00\x0c...."+token+
				strings.Repeat("\x00", 8)+key+"v")
		}
		reply := set(strings.Repeat("\x00", 8))
		if len(reply) != 24 || len(set(reply[16:])) != 24 || !strings.Contains(set(reply[16:]), "exists") {
			t.Fatalf("the token of a binary set of %s does not allow exactly one cas: %q", key, reply)
		}
	}

	const key = "IA0KAA== b" // a space, a line break and NUL
	c.mustReply(first, "ms IA0KAA== 1 b\r\n1\r\nmd "+key+" I\r\n", "HD\r\nHD\r\n")
	replies := make([]string, 30)
	var clients sync.WaitGroup
	for i := range replies {
		clients.Go(func() { replies[i] = converse(c.Nodes[i%3], "mg "+key+"\r\n") })
	}
	clients.Wait()
	if all := strings.Join(replies, ""); strings.Count(all, "HD X W") != 1 || strings.Count(all, "HD Z X") != 29 {
		t.Fatalf("want one winner: %q", replies)
	}

	commandOf(t, "", env, "backup", "create", "--name", "marked", "--admin", first.Admin(), "--wait", "2m")
	commandOf(t, "", env, "backup", "drill", "marked")
	c.mustReply(first, "md "+key+" q\r\nmg "+key+"\r\n", "EN\r\n")
	commandOf(t, "", env, "backup", "restore", "marked", "--overwrite", "--admin", first.Admin())
	for _, n := range c.Nodes {
		n.Kill()
	}
	c.Again()
	c.mustReply(c.Nodes[2], "mg "+key+" v\r\n", "VA 1 Z X\r\n1\r\n")
}
