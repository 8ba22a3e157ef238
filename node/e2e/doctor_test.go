//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"kai/node/console"
	"kai/node/internal/test/rig"
)

const doctorToken = "a-read-token-for-doctor"

// awaitDoctor waits until kai doctor, asking n with the read token, exits with code and has all the findings.
func (c *cluster) awaitDoctor(n *rig.Node, code int, verdict string, findings ...string) (h console.Health) {
	c.T.Helper()
	rig.Eventually(c.T, rig.Slow, fmt.Sprint("kai doctor says ", verdict, findings), func() error {
		cmd := exec.Command(os.Getenv("KAI_E2E_BIN"), "doctor", "--admin", n.Admin(), "-o", "json")
		cmd.Env = append(rig.Foreign(os.Environ()), "KAI_ADMIN_READ_TOKEN="+doctorToken)
		out, runErr := cmd.Output()
		h = console.Health{}
		if err := json.Unmarshal(out, &h); err != nil {
			return fmt.Errorf("%v: %q", runErr, out)
		}
		missing := slices.ContainsFunc(findings, func(id string) bool { return rig.FindingOf(h, id).ID == "" })
		if missing || h.Verdict != verdict || cmd.ProcessState.ExitCode() != code {
			return fmt.Errorf("exit code %d: %s", cmd.ProcessState.ExitCode(), out)
		}
		return nil
	})
	return h
}

func TestDoctor(t *testing.T) {
	c := prepare(t, 3, "KAI_PARTITIONS=16", "KAI_ADMIN_READ_TOKEN="+doctorToken)
	for _, n := range c.Nodes {
		n.Env = append(slices.Clone(n.Env), "KAI_BACKUP_URL=file://"+filepath.Join(c.Dir, "bucket"))
	}
	c.found().MustServe()
	a, b, other := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	c.awaitDoctor(a, 0, console.Healthy)
	rig.Eventually(t, rig.Slow, "the overview has all nodes and their traffic", func() error {
		var nodes console.Nodes
		var history console.History
		var owners console.Ownership
		routes := map[string]any{"/api/nodes": &nodes, "/api/history": &history, "/api/ring/ownership": &owners}
		for path, into := range routes {
			if err := a.AdminGet(path, doctorToken, into); err != nil {
				return err
			}
		}
		writes := 0.0
		for _, rate := range history.Writes {
			if rate != nil {
				writes += *rate * float64(history.StepSeconds)
			}
		}
		silent := slices.ContainsFunc(nodes.Nodes, func(n console.NodeDetail) bool {
			return n.Report == nil || n.Report.DiskSizeBytes == 0 || n.Report.MemoryBytes == 0
		})
		if len(nodes.Nodes) != 3 || silent || writes < 3*64-0.5 || owners.States != strings.Repeat(".", 16) {
			return fmt.Errorf("nodes %+v, %v writes, partitions %q", nodes, writes, owners.States)
		}
		return nil
	})

	other.Kill()
	c.awaitDoctor(a, 1, console.Degraded, "under_replicated", "node_down")
	c.awaitEvent(a, console.EventNodeFailed)
	b.Kill()
	c.awaitDoctor(a, 3, console.Unavailable, "no_quorum")

	notADirectory := filepath.Join(other.Log, "bucket")
	changed := map[*rig.Node]string{b: "KAI_EXPIRATION=false", other: "KAI_BACKUP_URL=file://" + notADirectory}
	for n, setting := range changed {
		if err := n.Start(setting); err != nil {
			t.Fatal(err)
		}
	}
	c.MustBeReady()
	rig.Eventually(t, rig.Slow, "doctor names the node that cannot use its bucket, and both settings", func() error {
		h := c.awaitDoctor(a, 1, console.Degraded, "bucket_access", "settings_differ")
		if text := fmt.Sprint(h); len(rig.FindingOf(h, "bucket_access").Nodes) != 1 ||
			strings.Contains(text, doctorToken) ||
			!strings.Contains(text, "KAI_EXPIRATION differs") || !strings.Contains(text, "KAI_BACKUP_URL differs") {
			return fmt.Errorf("got %s", text)
		}
		return nil
	})
	c.awaitEvent(other, console.EventNodeFailed) // which it did not witness
}

func (c *cluster) awaitEvent(n *rig.Node, kind string) {
	c.T.Helper()
	rig.Eventually(c.T, rig.Slow, "node "+n.Name+" has an event "+kind, func() error {
		var got console.Events
		err := n.AdminGet("/api/events", doctorToken, &got)
		if err == nil && !slices.ContainsFunc(got.Events, func(e console.Event) bool { return e.Kind == kind }) {
			err = fmt.Errorf("got %+v", got)
		}
		return err
	})
}

func TestDoctorDuringAnUpgrade(t *testing.T) {
	c := prepare(t, 3, "KAI_PARTITIONS=16")
	old := c.Nodes[2]
	old.Bin = rig.Released(t)
	c.found()
	for _, n := range []*rig.Node{c.Nodes[0], old} {
		c.awaitDoctor(n, 0, console.Healthy, "mixed_versions")
	}
	c.Nodes[0].Kill()
	c.awaitDoctor(old, 1, console.Degraded)
	c.Nodes[1].Kill()
	c.awaitDoctor(old, 3, console.Unavailable, "no_quorum")
}
