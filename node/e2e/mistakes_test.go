//go:build linux

package e2e

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"kai/node/internal/test/rig"
)

// TestCredentialMistakesAreNoticed gives one node of three other users and a path as its token, and then corrects its
// files without a restart.
func TestCredentialMistakesAreNoticed(t *testing.T) {
	const users, path = "app:hunter-the-first\nrep:hunter-the-second\n", "/etc/hunter/admin.token"
	c := prepare(t, 3, "KAI_PARTITIONS=16", "KAI_CLUSTER_SECRET="+keygen(t))
	dir, token := t.TempDir(), keygen(t)
	file := func(n *rig.Node, name string) string { return filepath.Join(dir, n.Name+name) }
	correct := func(n *rig.Node) {
		rig.ReplaceFile(t, file(n, "users"), users+"read-only rep\n")
		rig.ReplaceFile(t, file(n, "token"), token)
	}
	for _, n := range c.Nodes {
		correct(n)
		n.Env = append(slices.Clone(n.Env), "KAI_AUTH_FILE="+file(n, "users"), "KAI_ADMIN_TOKEN_FILE="+file(n, "token"))
	}
	odd := c.Nodes[2]
	rig.ReplaceFile(t, file(odd, "users"), users+"rep:ro\n")
	rig.ReplaceFile(t, file(odd, "token"), path)
	c.found()

	warnings := []string{"line 3 looks like a mistyped rule", "token 1 looks like a file's path"}
	differences := []string{"of KAI_AUTH_FILE differ", "of KAI_ADMIN_TOKEN differ"}
	shows := func(out string, present bool, parts ...string) error {
		for _, part := range parts {
			if strings.Contains(out, part) != present || strings.Contains(out, "hunter") {
				return fmt.Errorf("want %q (%t) and no secret:\n%s", part, present, out)
			}
		}
		return nil
	}
	doctor := func(n *rig.Node) string {
		_, out := runWith(t, ownEnvironment(n), "doctor", "-o", "json")
		return out
	}
	for _, out := range []string{odd.Logged(), expectExit(t, 0, "warning:", ownEnvironment(odd), "config")} {
		if err := shows(out, true, warnings...); err != nil {
			t.Error(err)
		}
	}
	rig.Eventually(t, rig.Slow, "kai doctor reports the mistakes", func() error {
		return shows(doctor(c.Nodes[0]), true, slices.Concat(warnings, differences)...)
	})

	correct(odd)
	rig.Eventually(t, rig.Slow, "the node reloads its files", func() error {
		return shows(doctor(odd), true, `settings agree on 3 nodes"`, "no node reports a token or password")
	})
	expectExit(t, 4, "does not accept the token", []string{"KAI_ADMIN_TOKEN=" + path}, "status --admin "+odd.Admin())
}
