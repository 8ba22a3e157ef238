package main

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"kai/node"
)

func TestJournalGetsPriorities(t *testing.T) {
	run := func(_ context.Context, _ node.Config, o node.Options) error {
		o.Logger.Debug("a")
		o.Logger.Info("b", "level", "ERROR")
		o.Logger.Warn("c\nd")
		o.Logger.Error(`e "level":"INFO" level=INFO`)
		return errors.New("two\nlines")
	}
	for _, format := range []string{"json", "text"} {
		for journal, want := range map[bool]string{true: "<7><6><4><3><3><3>", false: ""} {
			var log bytes.Buffer
			environ := map[string]string{"KAI_LOG_FORMAT": format, "KAI_LOG_LEVEL": "debug"}
			app{stderr: &log, environ: environ, run: run, journal: journal}.main(t.Context(), []string{"node"})
			if got := strings.Join(regexp.MustCompile(`(?m)^<\d>`).FindAllString(log.String(), -1), ""); got != want {
				t.Errorf("the priorities are %q, want %q:\n%s", got, want, &log)
			}
		}
	}
}

// notifySocket returns the path of a socket like systemd's, and a function that waits for READY=1 on it.
func notifySocket(t *testing.T) (path string, started func(wait time.Duration) bool) {
	dir, err := os.MkdirTemp("", "kai") // t.TempDir can be too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	socket, err := net.ListenPacket("unixgram", dir+"/notify")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = socket.Close() })
	return dir + "/notify", func(wait time.Duration) bool {
		if err := socket.SetDeadline(time.Now().Add(wait)); err != nil {
			t.Fatal(err)
		}
		message := make([]byte, 100)
		n, _, err := socket.ReadFrom(message)
		return err == nil && string(message[:n]) == "READY=1"
	}
}

func TestSystemdHearsOfTheStart(t *testing.T) {
	const moment = 200 * time.Millisecond
	path, started := notifySocket(t)
	t.Setenv("NOTIFY_SOCKET", path)
	kai := func(quorum string, run func(node.Options) error) {
		command(t, map[string]string{"NOTIFY_SOCKET": path, "KAI_QUORUM": quorum},
			func(_ context.Context, _ node.Config, o node.Options) error { return run(o) }, "node")
	}
	kai("3:1:1", nil)
	kai("", func(node.Options) error { return errors.New("the port is in use") })
	if started(startGrace + moment) {
		t.Error("a node that failed has reported its start")
	}
	kai("", func(o node.Options) error {
		if o.Ready(); !started(moment) {
			t.Error("a node that is ready delays the start")
		}
		return nil
	})
	kai("", func(node.Options) error {
		if !started(10 * startGrace) {
			t.Error("a node that waits for peers blocks the start")
		}
		return nil
	})
	kai("", func(node.Options) error { return nil })
	if !started(moment) {
		t.Error("systemd takes an early clean stop for a failure, and restarts the node")
	}
}
