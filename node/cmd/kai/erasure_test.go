package main

import (
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"kai/node/console"
	"kai/node/internal/test/testwait"
)

// erasureLine is an audit line about an erasure.
type erasureLine struct {
	Msg, Action, Parameters, User, Remote string
	RestoreTime                           string `json:"restore_time"`
}

// auditedNode has the user app, continuous backup, and a log that takes only errors.
type auditedNode struct {
	t       *testing.T
	environ map[string]string
	log     string
}

func runAuditedNode(t *testing.T) auditedNode {
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = log.Close() })
	environ := runLoggingNode(t, map[string]string{
		"KAI_AUTH_FILE": textFile(t, "app:hunter2-long\n"), "KAI_FLUSH_ALL": "true", "KAI_QUORUM": "1:1:1",
		"KAI_BACKUP_URL": "file://" + t.TempDir(), "KAI_BACKUP_CONTINUOUS": "500ms",
	}, slog.NewJSONHandler(log, &slog.HandlerOptions{Level: slog.LevelError}))
	environ["KAI_CLI_AUTH"] = "app:hunter2-long"
	return auditedNode{t, environ, log.Name()}
}

func (n auditedNode) kai(args string) string {
	n.t.Helper()
	code, out, errs := command(n.t, n.environ, nil, strings.Fields(args)...)
	if code != exitOK {
		n.t.Fatalf("kai %s: exit %d: %s%s", args, code, out, errs)
	}
	return out + errs
}

func (n auditedNode) send(line string) {
	n.t.Helper()
	nc, err := net.Dial("tcp", n.environ["KAI_LISTEN"])
	if err != nil {
		n.t.Fatal(err)
	}
	defer func() { _ = nc.Close() }()
	if _, err := fmt.Fprintf(nc, "set auth 0 0 16\r\napp hunter2-long\r\n%s\r\nquit\r\n", line); err != nil {
		n.t.Fatal(err)
	}
	if replies, err := io.ReadAll(nc); string(replies) != "STORED\r\nOK\r\n" {
		n.t.Fatalf("%s: %q, %v", line, replies, err)
	}
}

func (n auditedNode) awaitBackup() {
	now := time.Now()
	testwait.Until(n.t, "the bucket has all writes", func() bool {
		s, err := console.Client{Addr: n.environ["KAI_ADMIN_LISTEN"]}.Status(n.t.Context())
		return err == nil && s.Backup != nil && s.Backup.RecoveryPoint != nil && s.Backup.RecoveryPoint.After(now)
	})
}

// trace returns the only audit line, after checking that exactly one event has the same facts.
func (n auditedNode) trace() erasureLine {
	n.t.Helper()
	log, err := os.ReadFile(n.log)
	var line erasureLine
	if err != nil || json.Unmarshal(log, &line) != nil || line.Msg != "audit" || line.User != "app" ||
		line.Remote != "127.0.0.1" {
		n.t.Fatalf("want one audit line with the user and the address: %v\n%s", err, log)
	}
	reply, err := http.Get("http://" + n.environ["KAI_ADMIN_LISTEN"] + "/api/events")
	if err != nil {
		n.t.Fatal(err)
	}
	defer func() { _ = reply.Body.Close() }()
	events, err := io.ReadAll(reply.Body)
	all := strings.Join(strings.Fields(string(events)), "")
	facts := fmt.Sprintf(`"user":"app","remote":"127.0.0.1","restore_time":%q`, line.RestoreTime)
	if err != nil || strings.Count(all, facts) != 1 || !strings.Contains(all, "--time"+line.RestoreTime) {
		n.t.Fatalf("want one event with %s: %v\n%s", facts, err, all)
	}
	if strings.Contains(string(log)+all, "cart") {
		n.t.Errorf("a part of a key is shown:\n%s\n%s", log, all)
	}
	return line
}

func TestTheAuditedTimeUndoesAnErasure(t *testing.T) {
	for name, c := range map[string]struct {
		action, parameters string
		erase              func(auditedNode)
	}{
		"flush": {"flush_all", "", func(n auditedNode) { n.send("flush_all") }},
		"delayed flush": {"flush_all", "delay=3s", func(n auditedNode) {
			n.kai("delete cart:2")
			n.send("flush_all 3")
			n.kai("set cart:2 two") // the flush removes what is written until it is due
		}},
		"prefix": {"delete_prefix", "prefix_sha256=46090fed1328ec05 keys=2", func(n auditedNode) {
			n.kai("delete --prefix cart: --dry-run")
			n.kai("delete --prefix none: --yes")
			if out := n.kai("delete --prefix cart: --yes"); !strings.Contains(out, "--time "+n.trace().RestoreTime) {
				n.t.Errorf("the command does not show the time:\n%s", out)
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			n := runAuditedNode(t)
			n.awaitBackup()
			n.kai("set cart:1 one")
			n.kai("set cart:2 two")
			n.awaitBackup()
			c.erase(n)
			line := n.trace()
			if line.Action != c.action || line.Parameters != c.parameters {
				t.Errorf("got %+v", line)
			}
			testwait.Until(t, "the keys are gone", func() bool { return !strings.Contains(n.kai("keys"), "cart:1") })
			n.awaitBackup()
			n.kai("backup restore --missing --time " + line.RestoreTime)
			if got := strings.Fields(n.kai("get cart:1") + " " + n.kai("get cart:2")); fmt.Sprint(got) != "[one two]" {
				t.Errorf("restored %q", got)
			}
		})
	}
}
