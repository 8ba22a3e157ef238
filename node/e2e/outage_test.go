//go:build linux

package e2e

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"kai/node/console"
	"kai/node/internal/test/rig"
)

// foundNamed starts a cluster with a bucket, whose nodes are named host-a, host-b and so on.
func (c *cluster) foundNamed() {
	for _, n := range c.Nodes {
		n.Env = append(slices.Clone(n.Env),
			"KAI_BACKUP_URL=file://"+filepath.Join(c.Dir, "bucket"), "HOSTNAME=host-"+n.Name)
	}
	c.found().MustServe()
}

// TestAdviceInAnOutage runs every admin command with a node down and with the quorum lost.
func TestAdviceInAnOutage(t *testing.T) {
	c := prepare(t, 3, "KAI_PARTITIONS=16", "KAI_REPLACE_AFTER=5s",
		"KAI_ADMIN_READ_TOKEN="+doctorToken, "KAI_ADMIN_TOKEN=an-admin-token-for-outages")
	c.foundNamed()
	a := c.Nodes[0]
	env := ownEnvironment(a)
	expectExit(t, 0, "is complete", env, "backup create --name first")
	expectExit(t, 0, "snapshot", env, "backup show latest")
	expectExit(t, 0, "restored", env, "backup restore latest")
	expectExit(t, 0, "(host-b) accepts partitions", env, "drain --node host-b --undo")
	expectExit(t, 0, "leaves", env, "ring plan --without host-c")

	words := func(text string) string { return strings.Join(strings.Fields(text), " ") }
	expectAdvice := func(h console.Health, commands map[string]string) {
		t.Helper()
		if !strings.HasPrefix(h.NextStep, "Restart") {
			t.Errorf("the next step is %q", h.NextStep)
		}
		for command, part := range commands {
			_, out := runWith(t, env, strings.Fields(command)...)
			text := words(out)
			before, _, found := strings.Cut(text, h.NextStep)
			beforeRestart, _, _ := strings.Cut(strings.ToLower(before), "restart the") // which loses no data
			if !found || !strings.Contains(before, h.Cause) || strings.Contains(beforeRestart, "kai recover") ||
				!strings.Contains(text, part) || strings.Contains(text, "KAI_CLUSTER_SECRET") {
				t.Errorf("kai %s should say %q, %q and %q:\n%s", command, h.Cause, h.NextStep, part, out)
			}
		}
	}
	commands := map[string]string{
		"doctor": "(host-c): peer address", "status": " host-c", "ring": " host-c", "ring plan": "host-c",
		"drain --no-wait": "refused", "drain --node host-c": "(host-c) is down", "recover": "",
		"key inspect k": "(host-c): the node is unreachable", "key top": "(host-c) is not included",
		"trace failed": "", "backup create --wait 1s": "", "backup restore --dry-run --prefix none": "",
		"backup seal": "--confirm",
	}
	c.Nodes[2].Kill()
	expectAdvice(c.awaitDoctor(a, 1, console.Degraded, "node_down"), commands)

	c.Nodes[1].Kill()
	commands["healthcheck"], commands["recover"] = "not ready", "(host-b) gone"
	commands["backup create --wait 1s"] = "the cluster is unavailable"
	commands["backup restore --dry-run --prefix none"] = "retries for about 30 seconds"
	expectAdvice(c.awaitDoctor(a, 3, console.Unavailable, "quorum_lost"), commands)
	rig.Eventually(t, rig.Slow, "the log names the nodes", func() error {
		for _, attribute := range []string{`"self_name":"host-a"`, `"node_name":"host-b"`} {
			if !strings.Contains(a.Logged(), attribute) {
				return fmt.Errorf("no %s", attribute)
			}
		}
		return nil
	})

	if err := c.Revive(); err != nil { // the advice was right
		t.Fatal(err)
	}
	c.MustServe()
}
