package main

import (
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// patience bounds every wait. Only a failing run reaches it.
const patience = 2 * time.Minute

// cluster is three nodes of one build on loopback addresses that no other test uses. Requests go to node 0.
type cluster struct {
	build       *build
	dir, subnet string
	nodes       [3]*exec.Cmd
}

// claimSubnet reserves a loopback /24 until the listener is closed, by the same convention as the end-to-end tests.
func claimSubnet() (subnet string, claim net.Listener, err error) {
	for range 5 {
		subnet = fmt.Sprintf("127.%d.%d", 1+rand.IntN(254), rand.IntN(256))
		if claim, err = net.Listen("tcp", subnet+".255:11210"); err == nil {
			return subnet, claim, nil
		}
	}
	return "", nil, fmt.Errorf("cannot reserve loopback addresses (this check needs Linux): %w", err)
}

func (c *cluster) addr(node, port int) string { return fmt.Sprintf("%s.%d:%d", c.subnet, node+1, port) }

func (c *cluster) env(node int) []string {
	return []string{
		"KAI_LISTEN=" + c.addr(node, 11211), "KAI_PEER_LISTEN=" + c.addr(node, 11212),
		"KAI_GOSSIP_LISTEN=" + c.addr(node, 11213), "KAI_ADMIN_LISTEN=" + c.addr(node, 11214),
		"KAI_DISCOVERY=static:" + c.addr(0, 11213) + "," + c.addr(1, 11213) + "," + c.addr(2, 11213),
		"KAI_DATA_DIR=" + filepath.Join(c.dir, fmt.Sprint(node)),
		"KAI_BACKUP_URL=file://" + filepath.Join(c.dir, "bucket"),
		"KAI_BOOTSTRAP_EXPECT=3", "KAI_PARTITIONS=16", "KAI_TRACE_RATIO=1", "KAI_REQUEST_TIMEOUT=20s",
	}
}

// start starts the nodes that are not running and waits until all are ready and connected.
func (c *cluster) start(ctx context.Context) error {
	log, err := os.OpenFile(filepath.Join(c.dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	for i := range c.nodes {
		if c.nodes[i] == nil {
			cmd := c.build.command(ctx, c.env(i), "node")
			cmd.Stderr = log
			if err := cmd.Start(); err != nil {
				return err
			}
			c.nodes[i] = cmd
		}
	}
	return await(ctx, "all nodes are ready", func() bool {
		for i := range c.nodes {
			res, _, err := request(ctx, c.addr(i, 11214), "GET /readyz", "")
			if err != nil || res.StatusCode != http.StatusOK {
				return false
			}
		}
		reply, _ := c.memcache(sets())
		return reply != "" && strings.ReplaceAll(reply, "STORED\r\n", "") == ""
	})
}

// sets returns enough writes to reach every coordinator.
func sets() string {
	var b strings.Builder
	for i := range 64 {
		fmt.Fprintf(&b, "set key%d 0 0 1\r\nx\r\n", i)
	}
	return b.String()
}

func (c *cluster) kill(node int) {
	if cmd := c.nodes[node]; cmd != nil {
		_ = cmd.Process.Kill() // it may have exited already
		_ = cmd.Wait()
		c.nodes[node] = nil
	}
}

func await(ctx context.Context, what string, done func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for !done() {
		select {
		case <-ctx.Done():
			return fmt.Errorf("waiting until %s: %w", what, ctx.Err())
		case <-time.After(100 * time.Millisecond):
		}
	}
	return nil
}

// memcache sends commands on a new connection and returns all replies.
func (c *cluster) memcache(commands string) (string, error) {
	conn, err := net.DialTimeout("tcp", c.addr(0, 11211), patience)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(patience))
	if _, err := io.WriteString(conn, commands+"quit\r\n"); err != nil {
		return "", err
	}
	reply, err := io.ReadAll(conn)
	return string(reply), err
}

// request sends a route such as "GET /livez" and reads the response.
func request(ctx context.Context, addr, route, accept string) (*http.Response, []byte, error) {
	method, path, _ := strings.Cut(route, " ")
	req, err := http.NewRequestWithContext(ctx, method, "http://"+addr+path, nil)
	if err != nil {
		return nil, nil, err
	}
	req.Header.Set("Kai-Action", "compat")
	req.Header.Set("Accept", accept)
	res, err := (&http.Client{Timeout: patience}).Do(req)
	if err != nil {
		return nil, nil, err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	return res, body, err
}

// addSettled records the first answer of /settledz that says yes. On a busy machine, the next one may say no again.
func (c *cluster) addSettled(ctx context.Context, f facts, optional map[string]bool) error {
	const route = "GET /settledz"
	return await(ctx, "the cluster has settled", func() bool {
		answer := facts{}
		err := answer.addRoute(ctx, c.addr(0, 11214), route, optional)
		if err != nil || !strings.HasPrefix(answer[route], "200 ") {
			return false
		}
		maps.Copy(f, answer)
		return true
	})
}
