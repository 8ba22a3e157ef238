//go:build linux

package e2e

import (
	"bufio"
	"context"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"kai/node/internal/test/rig"
)

// socketPath returns a path that is short enough for a socket, which those of t.TempDir need not be.
func socketPath(t *testing.T) string {
	dir, err := os.MkdirTemp("", "kai")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return filepath.Join(dir, "kai.sock")
}

func TestUnixSocket(t *testing.T) {
	c, path := prepare(t, 2, "KAI_PARTITIONS=16"), socketPath(t)
	n, rival := c.Nodes[0], c.Nodes[1]
	startAlone(t, n, "KAI_LISTEN="+n.Client()+",unix:"+path, "KAI_SOCKET_MODE=0666")
	if info, err := os.Stat(path); err != nil || info.Mode() != fs.ModeSocket|0o666 {
		t.Errorf("the socket is %v (%v)", info, err)
	}
	rig.MustRun(t, "unix:"+path, "", "set", "key", "value")
	mustServe := func(server string) {
		t.Helper()
		if got := rig.MustRun(t, server, "", "get", "key"); got != "value" {
			t.Errorf("%s has %q", server, got)
		}
	}
	mustServe(n.Client())

	c.Check(rival.Start("KAI_LISTEN=" + path))
	ctx, cancel := context.WithTimeout(t.Context(), rig.Slow)
	defer cancel()
	if err := rival.AwaitExit(ctx); err == nil || !strings.Contains(rival.Logged(), "another process listens on") {
		t.Errorf("a second node on the socket ends with %v and the log:\n%s", err, rival.Logged())
	}
	mustServe(path)

	n.Kill()
	startAlone(t, n, "KAI_LISTEN="+path) // it replaces the stale file
	mustServe(path)
	if _, _, code := rig.Run(t, n.Client(), "", "get", "--timeout", "1s", "key"); code == 0 {
		t.Error("a node with only a socket serves on TCP")
	}
	c.Check(n.Stop())
	if _, err := os.Lstat(path); err == nil {
		t.Error("an orderly stop leaves the socket")
	}
}

// TestUnixSocketWakesANode has clients of both passed sockets wake a node in turn.
func TestUnixSocketWakesANode(t *testing.T) {
	c := prepare(t, 1, "KAI_IDLE_STOP=1s", "KAI_HIBERNATE=true", "KAI_PARTITIONS=16",
		"KAI_BACKUP_URL=file://"+t.TempDir())
	n, path := c.Nodes[0], socketPath(t)
	local, err := net.ListenUnix("unix", &net.UnixAddr{Name: path})
	c.Check(err)
	local.SetUnlinkOnClose(false)
	n.PassSocket(t, local)
	first := n.Files[0]
	port, err := net.Listen("tcp", n.Client())
	c.Check(err)
	n.PassSocket(t, port.(*net.TCPListener))
	n.Files, n.Env = append(n.Files, first), append(n.Env, "LISTEN_FDS=2")
	var exits atomic.Int32
	ctx, cancel := context.WithCancel(t.Context())
	supervised := make(chan error, 1)
	go func() { supervised <- n.Activate(ctx, &exits) }()
	defer func() {
		cancel()
		c.Check(<-supervised)
	}()
	var values []string
	for i, addr := range []net.Addr{local.Addr(), port.Addr(), local.Addr()} {
		conn, err := net.Dial(addr.Network(), addr.String())
		c.Check(err)
		values, err = visit(conn, values)
		c.Check(err)
		c.Check(conn.Close())
		if !rig.Within(rig.Slow, func() bool { return int(exits.Load()) > i }) {
			t.Fatal("the node stays awake")
		}
	}
}

// TestClientsOnAUnixSocket keeps each library running while its node stops, and while it is killed.
func TestClientsOnAUnixSocket(t *testing.T) {
	clientsBuild(t)
	for name, program := range map[string][]string{
		"pymemcache": {"/usr/bin/python3", "clients/python_socket.py"},
		"php":        {"php", "-d", "zend.assertions=1", "clients/php_socket.php"},
		"dalli":      {"ruby", "clients/ruby_socket.rb"},
	} {
		t.Run(name, func(t *testing.T) {
			c, path := prepare(t, 1, "KAI_PARTITIONS=16", "KAI_EXPIRATION=true"), socketPath(t)
			n := c.Nodes[0]
			ctx, cancel := context.WithTimeout(t.Context(), 2*rig.Slow)
			defer cancel()
			cmd := exec.CommandContext(ctx, program[0], append(program[1:], path)...)
			cmd.Stderr = t.Output()
			in, err := cmd.StdinPipe()
			c.Check(err)
			out, err := cmd.StdoutPipe()
			c.Check(err)
			c.Check(cmd.Start())
			replies := bufio.NewScanner(out)
			for round, end := range []func(){func() { c.Check(n.Stop()) }, n.Kill, n.Kill} {
				startAlone(t, n, "KAI_LISTEN=unix:"+path)
				_, err := fmt.Fprintln(in, "round", round)
				if err != nil || !replies.Scan() || replies.Text() != "ok" {
					t.Errorf("round %d: %q (%v)", round, replies.Text(), err)
				}
				end()
			}
			c.Check(in.Close())
			c.Check(cmd.Wait())
		})
	}
}
