//go:build linux

package e2e

import (
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"kai/node/internal/test/rig"
)

// TestNearestReads has KAI_READS and the users' rules choose the kind of reads, and then takes the quorum away.
func TestNearestReads(t *testing.T) {
	t.Run("by default", func(t *testing.T) { nearestReads(t, "nearest", "reads bank quorum") })
	t.Run("by a rule", func(t *testing.T) { nearestReads(t, "quorum", "reads app nearest") })
}

func nearestReads(t *testing.T, reads, rule string) {
	users := filepath.Join(t.TempDir(), "users")
	rig.ReplaceFile(t, users, "app:app-password\nbank:bank-password\n"+rule)
	c := start(t, 3, "KAI_PARTITIONS=16", "KAI_READS="+reads, "KAI_AUTH_FILE="+users, "KAI_AUTH_MODE=optional",
		"KAI_TRACE_RATIO=1")
	c.MustServe()
	last := c.Nodes[2]
	talk := func(cl *rig.Client, request, want string) {
		t.Helper()
		if _, err := cl.Try(rig.Command{Verb: "get", Key: "k"}); err != nil { // renews the deadline
			t.Fatal(err)
		}
		got := make([]byte, len(want))
		if _, err := io.WriteString(cl.Conn, request); err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadFull(cl.In, got); err != nil || string(got) != want {
			t.Fatalf("%q: got %q, %v; want %q", request, got, err, want)
		}
	}
	logIn := func(user string) *rig.Client {
		cl, token := c.Client(2), user+" "+user+"-password"
		if r, err := cl.Try(rig.Command{Verb: "set", Key: "auth", Value: token}); err != nil || r.Word != "STORED" {
			t.Fatalf("login of %s: %+v, %v", user, r, err)
		}
		return cl
	}
	app, bank := logIn("app"), logIn("bank")
	alone := func(cl *rig.Client, key string) error {
		before, _ := last.Metric("kai_nearest_gets_total")
		r, err := cl.Try(rig.Command{Verb: "get", Key: key})
		if after, _ := last.Metric("kai_nearest_gets_total"); err != nil || after != before+1 {
			return fmt.Errorf("no nearest read: %+v, %v", r, err)
		}
		return nil
	}
	rig.Eventually(t, rig.Slow, "the replica reports a miss alone", func() error { return alone(app, "absent") })

	for i := range 200 {
		talk(app, fmt.Sprintf("set own 0 0 3 noreply\r\n%03d\r\nget own\r\ndelete own noreply\r\nget own\r\n", i),
			fmt.Sprintf("VALUE own 0 3\r\n%03d\r\nEND\r\nEND\r\n", i))
	}
	talk(app, "set k 0 0 1\r\nv\r\n", "STORED\r\n")
	rig.Eventually(t, rig.Slow, "the replica has the write", func() error { return alone(app, "k") })
	if alone(bank, "k") == nil {
		t.Error("a user of quorum reads gets a nearest one")
	}
	rig.Eventually(t, rig.Slow, "a trace marks a nearest read", func() error {
		_ = alone(app, "k")
		r, err := http.Get("http://" + last.Admin() + "/api/requests?class=sampled")
		if err != nil {
			return err
		}
		defer func() { _ = r.Body.Close() }()
		if body, _ := io.ReadAll(r.Body); !strings.Contains(string(body), `"nearest"`) {
			return fmt.Errorf("got %.200s", body)
		}
		return nil
	})

	c.Nodes[0].Kill()
	c.Nodes[1].Kill()
	// The last node cannot tell this from being cut off, so its replica stops answering alone.
	rig.Eventually(t, rig.Slow, "nearest reads end without a quorum", func() error {
		if r, err := app.Try(rig.Command{Verb: "get", Key: "k"}); err != nil || r.Fate == rig.Definite {
			return fmt.Errorf("got %+v, %v", r, err)
		}
		return nil
	})
	for cl, q := range map[*rig.Client]rig.Command{app: {Verb: "set", Key: "k", Value: "w"},
		bank: {Verb: "get", Key: "k"}} {
		if r, err := cl.Try(q); err != nil || r.Fate == rig.Definite {
			t.Errorf("%s without a quorum: %+v, %v", q.Verb, r, err)
		}
	}
}
