//go:build linux

package e2e

import (
	"strings"
	"testing"

	"kai/node/internal/test/rig"
)

func exportFrom(t *testing.T, dirs ...string) (lines, messages string, code int) {
	t.Helper()
	args := []string{"export"}
	for _, dir := range dirs {
		args = append(args, "--from", dir)
	}
	return rig.Run(t, "", "", args...)
}

// TestExportDirectories has one node miss a flush and later writes. With the directory of either other node,
// one killed and one stopped, its own must give what the cluster served.
func TestExportDirectories(t *testing.T) {
	c := start(t, 3, "KAI_PARTITIONS=8", "KAI_FLUSH_ALL=true", "KAI_EXPIRATION=true", "KAI_DRAIN_TIMEOUT=0s")
	stopped, killed, behind := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	c.fill(0, "flushed", 50)
	behind.Kill()
	c.MustServe()
	c.flushAll(0)
	want := `{"key":"whole","value":"v","flags":7,"expires":4000000000}` + "\n" +
		`{"key":"large","value":"` + strings.Repeat("x", 700_000) + `"}` + "\n"
	rig.MustRun(t, stopped.Client(), want, "import", "-")
	cl := c.Client(0)
	for _, key := range c.fill(0, "deleted", 20) {
		must(t, cl, "DELETED", rig.Command{Verb: "delete", Key: key})
	}
	if _, messages, code := exportFrom(t, killed.Data); code != 1 || !strings.Contains(messages, "is running") {
		t.Errorf("the export of a running node's directory exits with %d: %s", code, messages)
	}
	killed.Kill()
	c.Check(stopped.Stop())
	for _, other := range []*rig.Node{stopped, killed} {
		got := rig.MustRun(t, "", "", "export", "--from", behind.Data, "--from", other.Data)
		sameLines(t, "with node "+other.Name, got, want)
	}
	got, messages, code := exportFrom(t, stopped.Data)
	sameLines(t, "one directory", got, want)
	if code != 1 || !strings.Contains(messages, "8 of 8 partitions may be incomplete or stale: 0-7") {
		t.Errorf("the export of one directory of three exits with %d: %s", code, messages)
	}
}
