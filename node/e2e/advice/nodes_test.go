//go:build linux && (amd64 || arm64)

package advice

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

func TestFindingNodeDown(t *testing.T) {
	c := start(t, 3)
	c.last().Kill()
	c.write("later", 5, 20)
	c.expect(advice{"node_down", "Restart the failed nodes on their disks"},
		advice{"under_replicated", "Bring the missing replicas back"})
	c.run("kai ring")
	c.launch(c.last())
	c.resolved()

	c.stop(c.last())
	c.expect(advice{"node_stopped", "Start the stopped nodes again."})
	c.launch(c.last())
	c.resolved()
}

func TestFindingNodeIsReplaced(t *testing.T) {
	c := start(t, 3, "KAI_REPLACE_AFTER=5s")
	c.destroy(c.last())
	c.expect(advice{"node_down", "spare or new nodes take over"})
	c.add(1)
	c.resolved()
}

// With 3:1:3, a get needs all three replicas too.
func TestFindingNoQuorum(t *testing.T) {
	c := start(t, 3, "KAI_QUORUM=3:1:3")
	c.last().Kill()
	c.expect(advice{"no_quorum", "reads and writes of their keys fail"})
	if _, err := c.asked.ReadBack([]string{"key-1"}); err == nil {
		t.Error("a get succeeds")
	}
	c.launch(c.last())
	c.resolved()
}

func TestFindingQuorumLost(t *testing.T) {
	c := start(t, 3, "KAI_REPLACE_AFTER=3s")
	c.Nodes[1].Kill()
	c.Nodes[2].Kill()
	c.expect(advice{"quorum_lost", "Restart the missing nodes on their disks"})
	c.launch(c.Nodes[1:]...)
	c.resolved()

	c.destroy(c.Nodes[2])
	c.intact() // now the first node has every key
	c.destroy(c.Nodes[1])
	c.expect(advice{"quorum_lost", "Only if the disks are gone for good"})
	c.confirmRecovery()
	c.expect(advice{"under_replicated", "nodes, as KAI_QUORUM="})
	c.add(2)
	c.resolved()
}

// confirmRecovery runs the advised kai recover, which changes nothing, and then the command that it prints.
func (c *cluster) confirmRecovery() {
	c.T.Helper()
	var next string
	c.await("kai recover names the next step", func() error {
		out, _ := c.command(strings.Fields(c.printed("kai recover"))[1:]...).CombinedOutput() // it exits with 1
		if next = regexp.MustCompile(`kai recover --confirm \w+`).FindString(string(out)); next == "" {
			return fmt.Errorf("it says: %s", out)
		}
		return nil
	})
	c.kai(next)
}

func TestFindingSingleNode(t *testing.T) {
	c := start(t, 1, "KAI_TRANSFER_RATE=1MiB")
	c.write("bulk", 100, 100_000)
	c.expect(advice{"single_node", "For redundancy, add nodes"})
	c.add(2)
	c.expect(advice{"rebalancing", "No action is needed"})
	c.run("kai ring")
	c.balanced()
	c.resolved()
	c.destroy(c.Nodes[0])
	c.intact()
}

// No node with another KAI_QUORUM can join, and further nodes with the same one add no copy.
func TestFindingSingleReplica(t *testing.T) {
	c := start(t, 1, "KAI_QUORUM=1:1:1")
	c.expect(advice{"single_node", "KAI_QUORUM cannot change"})
	c.run("kai export", "FILE", "all.jsonl")
	c.destroy(c.Nodes...)
	c.asked.Env = []string{"KAI_PARTITIONS=8", smallMemory, "KAI_QUORUM=3:2:2"}
	c.Add()
	c.Add()
	c.Configure(3)
	c.up(c.Nodes...)
	c.MustServe()
	c.run("kai import", "FILE", "all.jsonl")
	c.resolved()
}

// Each node has a boot ID of its own, whose change it takes for a power failure.
func TestFindingNotVoting(t *testing.T) {
	rig.NeedsRoot(t, "mount a boot ID")
	c := prepare(t, 3, "KAI_DURABILITY=interval", "KAI_REPLACE_AFTER=5s")
	for _, n := range c.Nodes {
		const script = `mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"`
		n.Wrap = []string{"unshare", "-m", "--propagation=slave", "sh", "-c", script, c.file(n.Name+".boot", "first")}
	}
	cutPower := func(nodes ...*rig.Node) {
		for _, n := range nodes {
			n.Kill()
			c.file(n.Name+".boot", random(20))
		}
		c.launch(nodes...)
	}
	c.bootstrap()
	cutPower(c.last())
	f := c.expect(advice{"not_voting", "Follow the reason that the node gives"})
	c.mustContain(f.Details[0], "empty its data directory and start it as a new node")
	c.destroy(c.last())
	c.launch(c.last())
	c.balanced()
	c.resolved()

	cutPower(c.Nodes...)
	f = c.expect(advice{"not_voting", "Follow the reason that the node gives"})
	command := regexp.MustCompile(`kai recover --confirm \w+`).FindString(f.Details[0])
	c.await("the nodes know each other", func() error {
		h, err := c.doctor()
		if err == nil && len(rig.FindingOf(h, "not_voting").Nodes) < 3 {
			return fmt.Errorf("%+v", h.Findings)
		}
		return err
	})
	for _, c.asked = range c.Nodes {
		c.restoreVote(strings.Replace(command, "NAME", "e2e", 1))
	}
	c.stop(c.Nodes...)
	c.launch(c.Nodes...)
	c.resolved()
}

// restoreVote runs kai recover, and follows the advice of a node that has only just started. Any other failure ends
// the test.
func (c *cluster) restoreVote(line string) {
	c.T.Helper()
	c.await("the node has heard from its peers", func() error {
		out, err := c.command(strings.Fields(line)[1:]...).CombinedOutput()
		c.T.Logf("$ %s\n%s", line, out)
		if !strings.Contains(string(out), "have sent their partition configurations yet; retry shortly") {
			c.Check(err)
		}
		return err
	})
}

// repeat calls step until the returned function is called, or the test ends.
func (c *cluster) repeat(pause time.Duration, step func()) (stop func()) {
	done := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		for {
			step()
			select {
			case <-done:
				return
			case <-time.After(pause):
			}
		}
	})
	stop = sync.OnceFunc(func() {
		close(done)
		running.Wait()
	})
	c.T.Cleanup(stop)
	return stop
}

func TestFindingNodeSlow(t *testing.T) {
	c := start(t, 3)
	slow, id := c.last(), c.id(c.last())
	for _, n := range c.Nodes[:2] {
		c.repeat(30*time.Millisecond, func() { // only requests show that a replica lags
			_ = try(n, rig.Command{Verb: "set", Key: "load-" + random(2), Value: "1"}, "STORED")
		})
	}
	endPauses := c.repeat(100*time.Millisecond, func() {
		slow.Pause()
		time.Sleep(200 * time.Millisecond)
		slow.Resume()
	})
	c.expect(advice{"node_slow", "They return by themselves once they keep up"})
	c.run("kai trace slow")
	if strings.Contains(c.advised, "add a node") { // otherwise the drain must work without one
		c.ready(c.add(1)[0])
		c.knownTo(slow)
	}
	c.run("kai drain", "NODE", id)
	endPauses() // the rig sends no further signal to a node that it is stopping, so a paused one would stay so
	c.stop(slow)
	c.resolved()
}

// wired starts a cluster in which each node has an address and a firewall of its own. Outside the test's own network
// namespace it runs the test in one, and returns nil.
func wired(t *testing.T, nodes int, env ...string) (*cluster, *rig.Network) {
	rig.Wanted(t)
	rig.NeedsRoot(t, "make network namespaces")
	rig.NeedsTool(t, "ip", "iproute2")
	rig.NeedsTool(t, "nft", "nftables")
	if os.Getenv(rig.InsideNamespace) == "" {
		t.Parallel()
		rig.InNamespace(t)
		return nil, nil
	}
	c := prepare(t, nodes, append(env, rig.WiredSecret)...) // also for the commands
	w := rig.Wire(t, c.Cluster)
	return c.bootstrap(), w
}

// firewall makes a node drop the packets that match.
func (c *cluster) firewall(n *rig.Node, match string) {
	c.T.Helper()
	c.Check(rig.RunQuietly(n.Wrap[0], append(n.Wrap[1:], "nft", "add rule ip e2e input "+match+" drop")...))
}

func TestFindingPeerPortClosed(t *testing.T) {
	c, w := wired(t, 3)
	if c == nil {
		return
	}
	a, b, other := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	c.firewall(other, "tcp dport 11212")
	c.expect(advice{"node_unreachable", "Restart stopped nodes on their disks"})
	c.write("later", 5, 20)
	c.Check(w.Heal(c.Cluster))
	c.resolved()

	c.firewall(b, "ip saddr "+other.IP+" tcp dport 11212")
	c.expect(advice{"link_down", "Check the network, and that the KAI_PEER_LISTEN port"})
	c.firewall(a, "ip saddr "+other.IP+" tcp dport 11212")
	c.expect(advice{"node_cut_off", "Check the network, and that the KAI_PEER_LISTEN port"})
	c.asked = other
	c.expect(advice{"no_quorum", "to see whether only this one is cut off"})
	c.asked = a
	if h, err := c.doctor(); err != nil || rig.FindingOf(h, "no_quorum").ID != "" {
		t.Errorf("another node reports %+v: %v", h.Findings, err)
	}
	c.Check(w.Heal(c.Cluster))
	c.asked = other
	c.resolved()
	c.asked = a

	c.firewall(other, "th dport 11213")
	c.firewall(other, "th sport 11213")
	c.expect(advice{"gossip_down", "KAI_GOSSIP_LISTEN port is open"})
	c.Check(w.Heal(c.Cluster))
	c.resolved()
}

func TestFindingSpareUnreachable(t *testing.T) {
	c, w := wired(t, 4)
	if c == nil {
		return
	}
	c.kai("kai drain --node " + c.id(c.last()))
	c.firewall(c.last(), "tcp dport 11212")
	c.expect(advice{"spare_unreachable", "Restart stopped nodes on their disks"})
	c.Check(w.Heal(c.Cluster))
	c.resolved()
}

func TestFindingZones(t *testing.T) {
	c := start(t, 3)
	c.expect(advice{"no_zones", "set KAI_ZONE on every node"})
	c.restart(c.Nodes[:2], "KAI_ZONE=one")
	c.expect(advice{"zone_missing", "Set KAI_ZONE on every node."})
	c.restart(c.Nodes[2:], "KAI_ZONE=two")
	c.expect(advice{"single_zone_quorum", "Run nodes in at least three zones"})
	c.add(1, "KAI_ZONE=three")
	c.resolved()
}

func TestFindingClockSkew(t *testing.T) {
	c := start(t, 3)
	bin := os.Getenv("KAI_E2E_BIN")
	c.Check(rig.StepClock(bin, c.last().Proc, time.Minute))
	c.expect(advice{"clock_skew", "Synchronize the clocks"})
	c.write("later", 5, 20)
	c.Check(rig.StepClock(bin, c.last().Proc, 0))
	c.resolved()
}

func TestFindingMixedVersions(t *testing.T) {
	c := prepare(t, 3)
	c.last().Bin = rig.Released(t)
	c.bootstrap()
	c.expect(advice{"mixed_versions", "Some features stay off"})
	c.last().Bin = ""
	c.restart(c.Nodes[2:])
	c.resolved()
}
