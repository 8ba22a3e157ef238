//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"kai/node/internal/test/judge"
	"kai/node/internal/test/rig"
)

// fill stores keys 0 … count-1 of a set test through node i and returns them. What a busy disk holds up for too long is stored again.
func (c *cluster) fill(i int, prefix string, count int) []string {
	c.T.Helper()
	cl := c.Client(i)
	var keys []string
	for k := range count {
		key := fmt.Sprintf("%s-%d", prefix, k)
		must(c.T, cl, "STORED", rig.Command{Verb: "set", Key: key, Value: judge.ValueOf(key)})
		keys = append(keys, key)
	}
	return keys
}

// holds fails the test unless all keys of a set test are there through every node.
func (c *cluster) holds(keys []string) {
	c.T.Helper()
	var l judge.Ledger
	for _, key := range keys {
		l.Inserted(key, rig.Reply{Word: "STORED"})
	}
	l.Verify(c.T, c.Live())
}

func TestRestart(t *testing.T) {
	c := start(t, 3)
	keys := c.fill(0, "first", 300)
	t.Run("status", func(t *testing.T) { statusParses(c.in(t)) })
	t.Run("clean stop of all", func(t *testing.T) {
		c := c.in(t)
		for _, n := range c.Nodes {
			if err := n.Stop(); err != nil {
				t.Errorf("node %s: %v", n.Name, err)
			}
		}
		c.Again()
		c.holds(keys)
	})
	t.Run("kill -9 of all", func(t *testing.T) {
		c := c.in(t)
		keys = append(keys, c.fill(1, "second", 300)...)
		for _, n := range c.Nodes {
			n.Kill()
		}
		c.Again()
		c.holds(keys)
	})
	t.Run("settings mismatch", func(t *testing.T) { mismatch(c.in(t)) })
}

func statusParses(c *cluster) {
	for _, n := range c.Nodes {
		out, err := exec.Command(os.Getenv("KAI_E2E_BIN"), "status", "-o", "json", "--admin", n.Admin()).Output()
		if err != nil {
			c.T.Fatalf("kai status: %v\n%s", err, out)
		}
		var s struct {
			Ready bool              `json:"ready"`
			Nodes []json.RawMessage `json:"nodes"`
		}
		if err := json.Unmarshal(out, &s); err != nil || !s.Ready || len(s.Nodes) != 3 {
			c.T.Errorf("kai status of node %s: %v: ready %v, %d nodes\n%s", n.Name, err, s.Ready, len(s.Nodes), out)
		}
	}
}

// mismatch starts a node of the cluster, and one that is not yet, with other settings than the
// cluster's: both must refuse, and name both values.
func mismatch(c *cluster) {
	old := c.Nodes[2]
	fresh := &rig.Node{
		Name: "fresh", IP: strings.TrimSuffix(old.IP, "3") + "4", Env: old.Env,
		Data: filepath.Join(c.Dir, "fresh"), Log: filepath.Join(c.Dir, "fresh.log"),
	}
	defer fresh.Kill()
	old.Kill()
	for _, n := range []*rig.Node{old, fresh} {
		for _, s := range []struct{ setting, ours, theirs string }{
			{"KAI_PARTITIONS", "512", "1024"},
			{"KAI_QUORUM", "5:3:3", "3:2:2"},
		} {
			before := len(n.Logged())
			if err := n.Start(s.setting + "=" + s.ours); err != nil {
				c.T.Fatal(err)
			}
			rig.Eventually(c.T, 30*time.Second, fmt.Sprintf("node %s with %s=%s says both values", n.Name, s.setting, s.ours), func() error {
				if ready, _ := n.Readyz(); ready {
					c.T.Fatalf("node %s is ready with %s=%s in a cluster of %s", n.Name, s.setting, s.ours, s.theirs)
				}
				_, runs := n.Running()
				said := n.Logged()[before:]
				_, said, _ = strings.Cut(said, "\n") // the line of the harness
				if strings.Contains(said, s.ours) && strings.Contains(said, s.theirs) {
					return nil
				}
				if !runs {
					c.T.Fatalf("node %s has ended; the end of its log:\n%s", n.Name, n.Tail(15))
				}
				return fmt.Errorf("the end of its log:\n%s", n.Tail(15))
			})
			n.Kill()
		}
	}
	c.Again()
}
