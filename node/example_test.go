package node_test

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"net"
	"testing"

	"kai/node"
	"kai/node/console"
)

// startKai runs a node on free loopback ports until the test ends. It returns the memcache and admin addresses.
func startKai(t *testing.T) (memcache, admin string) {
	t.Helper()
	listeners, err := node.ListenLoopback()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(listeners.Close)
	settings := listeners.Environ()
	settings["KAI_ADVERTISE"] = "127.0.0.1"
	settings["KAI_DATA_DIR"] = t.TempDir()
	settings["KAI_QUORUM"] = "1:1:1"
	settings["KAI_PARTITIONS"] = "16"
	config, err := node.Load(settings)
	if err != nil {
		t.Fatal(err)
	}

	ready, stopped := make(chan struct{}), make(chan struct{})
	options := node.Options{
		Logger:    slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})),
		Listeners: listeners,
		Ready:     func() { close(ready) },
	}
	ctx, stop := context.WithCancel(context.Background())
	go func() {
		defer close(stopped)
		if err := node.Run(ctx, config, options); err != nil {
			t.Error(err)
		}
	}()
	t.Cleanup(func() {
		stop()
		<-stopped
	})
	select {
	case <-ready:
	case <-stopped:
		t.FailNow()
	}
	return settings["KAI_LISTEN"], settings["KAI_ADMIN_LISTEN"]
}

// TestExample is the example of docs/reference/go.md. An application would use a memcache library.
func TestExample(t *testing.T) {
	memcache, admin := startKai(t)

	conn, err := net.Dial("tcp", memcache)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	if _, err := fmt.Fprint(conn, "set greeting 0 3600 5\r\nhello\r\n"); err != nil {
		t.Fatal(err)
	}
	if reply, err := bufio.NewReader(conn).ReadString('\n'); reply != "STORED\r\n" {
		t.Fatalf("the reply is %q (error: %v)", reply, err)
	}

	status, err := console.Client{Addr: admin}.Status(t.Context())
	if err != nil || len(status.Nodes) != 1 {
		t.Fatalf("the status lists %d nodes (error: %v)", len(status.Nodes), err)
	}
}
