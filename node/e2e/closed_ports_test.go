//go:build linux

package e2e

import (
	"os"
	"slices"
	"sync/atomic"
	"testing"

	"kai/node/internal/test/rig"
)

// TestUpgradeBeyondLoopback upgrades an unprotected cluster whose first node is a seed without discovery, and then
// protects it. Nodes that are not being restarted serve every request.
func TestUpgradeBeyondLoopback(t *testing.T) {
	rig.NeedsRoot(t, "make network namespaces")
	rig.NeedsTool(t, "ip", "iproute2")
	rig.NeedsTool(t, "nsenter", "util-linux")
	if os.Getenv(rig.InsideNamespace) == "" {
		rig.InNamespace(t)
		return
	}
	token, secret := keygen(t), "KAI_CLUSTER_SECRET="+keygen(t)
	released := rig.Released(t)
	c := prepare(t, 3, "KAI_PARTITIONS=16", "KAI_CLUSTER_SECRET=", "KAI_ADMIN_TOKEN="+token,
		"KAI_PEER_LISTEN=:11212", "KAI_GOSSIP_LISTEN=:11213", "KAI_BACKUP_URL=file://"+t.TempDir())
	rig.Wire(t, c.Cluster)
	seed := c.Nodes[0]
	for _, n := range c.Nodes {
		if n.Bin = released; n != seed {
			n.Env = slices.Concat(n.Env, []string{"KAI_DISCOVERY=" + seed.Gossip()})
		}
		c.MustStart(n)
	}
	rig.Eventually(t, rig.Slow, "three replicas", func() error { return c.Balanced(3 * 16) })
	c.awaitWhole(token)

	served := new(atomic.Int64)
	roll := func(beforeStart func(*rig.Node), settings ...string) {
		for i, n := range c.Nodes {
			serveWhile(t, slices.Concat(c.Nodes[:i], c.Nodes[i+1:]), served, func() {
				if err := n.Stop(); err != nil {
					t.Fatal(err)
				}
				beforeStart(n)
				n.Bin, n.Env = "", slices.Concat(n.Env, settings)
				c.MustStart(n)
				c.awaitWhole(token)
			})
		}
	}
	roll(func(n *rig.Node) {
		expectExit(t, 2, "KAI_CLUSTER_TLS_MODE=accept", append(ownEnvironment(n), "KAI_DATA_DIR="+n.Data), "node")
	}, "KAI_CLUSTER_TLS_MODE=off")
	for _, mode := range []string{"accept", "send", "require"} {
		roll(func(*rig.Node) {}, secret, "KAI_CLUSTER_TLS_MODE="+mode)
	}
	t.Logf("%d probes served", served.Load())

	// Without tokens, the secret alone lets a command reach every node.
	for _, n := range c.Nodes {
		if err := n.Stop(); err != nil {
			t.Fatal(err)
		}
		n.Env = append(n.Env, "KAI_ADMIN_TOKEN=")
		c.MustStart(n)
	}
	expectExit(t, 4, "KAI_CLUSTER_SECRET", nil, "status --admin "+seed.Admin())
	expectExit(t, 0, "", ownEnvironment(seed), "settled --wait 1m")
	expectExit(t, 0, "", ownEnvironment(seed), "backup seal --confirm kai")
}
