//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// destroy kills all nodes and their disks.
func (c *cluster) destroy() {
	c.T.Helper()
	for _, n := range c.Nodes {
		n.Kill()
		if err := os.RemoveAll(n.Data); err != nil {
			c.T.Fatal(err)
		}
	}
}

// TestScaleToZero ends a cluster while clients write, and begins the next with another number of nodes and partitions: one history, through both. Then
// all is lost, and begins once more with the newest snapshot.
func TestScaleToZero(t *testing.T) {
	s, count := rig.Seed(t), records(t)
	dir := t.TempDir()
	url := "file://" + dir
	env := func(partitions int) []string {
		return []string{fmt.Sprintf("KAI_PARTITIONS=%d", partitions), "KAI_BACKUP_URL=" + url, "KAI_BACKUP_INTERVAL=0", "KAI_PURGE_AFTER=1s"}
	}
	t.Setenv("KAI_CLUSTER", "e2e") // for the command line
	old := start(t, 3, env(64)...)
	old.loadRecords(count)
	l := old.load(s, old.Nodes...)
	l.advance(t, enough)
	if out, err := old.Kai("backup", "seal", "--url", url, "--admin", old.Nodes[0].Admin()); err == nil || !strings.Contains(out, "--confirm e2e") {
		t.Fatalf("%v: %s", err, out)
	}
	// One that is interrupted is taken back.
	cmd := exec.Command(os.Getenv("KAI_E2E_BIN"), "backup", "seal", "--url", url, "--admin", old.Nodes[1].Admin(), "--confirm", "e2e")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	rig.Eventually(t, rig.Slow, "a node is sealed", func() error {
		if _, text := old.Nodes[0].Readyz(); !strings.Contains(text, "sealed") {
			return errors.New(text)
		}
		return nil
	})
	_ = cmd.Process.Kill()
	_ = cmd.Wait()
	old.Nodes[0].Kill() // that it is sealed outlasts the process
	if err := old.Nodes[0].Start(); err != nil {
		t.Fatal(err)
	}
	old.awaitLinks()
	rig.Eventually(t, rig.Slow, "the restarted node is seen", func() error {
		own, err := old.Nodes[0].Own()
		if err != nil {
			return err
		}
		seen, err := old.Nodes[1].Status()
		isBack := func(s rig.Share) bool { return s.ID == own.ID && s.Boot == own.Boot && s.Alive }
		if err == nil && !slices.ContainsFunc(seen.Nodes, isBack) {
			err = fmt.Errorf("%+v", seen.Nodes)
		}
		return err
	})
	old.MustKai("backup", "seal", "--undo", "--url", url, "--admin", old.Nodes[1].Admin())
	old.MustBeReady()
	old.MustServe()
	old.MustKai("backup", "create", "--url", url, "--name", "first", "--admin", old.Nodes[0].Admin())
	if out, err := old.Kai("backup", "seal", "--lost", "--url", url, "--confirm", "e2e"); err == nil || !strings.Contains(out, "is not lost") {
		t.Fatalf("a cluster that serves is taken for lost: %v: %s", err, out)
	}
	began := time.Now()
	old.MustKai("backup", "seal", "--url", url, "--admin", old.Nodes[0].Admin(), "--confirm", "e2e")
	t.Logf("sealed in %.1f s", time.Since(began).Seconds())
	l.stop()
	for _, n := range old.Nodes {
		if ready, text := n.Readyz(); ready || !strings.Contains(text, "has ended") {
			t.Errorf("node %s after the seal: %v %s", n.Name, ready, text)
		}
	}
	// One that is started again with its disk serves no more.
	old.Nodes[1].Kill()
	if err := old.Nodes[1].Start(); err != nil {
		t.Fatal(err)
	}
	rig.Eventually(t, rig.Slow, "a node of the old generation says so", func() error {
		if ready, text := old.Nodes[1].Readyz(); ready || !strings.Contains(text, "has ended") {
			return errors.New(text)
		}
		return nil
	})
	old.destroy()

	began = time.Now()
	fresh := start(t, 5, env(256)...)
	t.Logf("five nodes serve after %.1f s", time.Since(began).Seconds())
	generation := func(c *cluster, want uint32) {
		t.Helper()
		for _, n := range c.Nodes {
			if st, err := n.Status(); err != nil || st.Cluster.Generation != want || st.Cluster.ID == "" {
				t.Errorf("node %s: %+v, %v", n.Name, st.Cluster, err)
			}
		}
	}
	generation(fresh, 2)
	fresh.checkRecords(count)
	l.verify(t, fresh)
	kept := fresh.fill(0, "kept", 200)
	gone := fresh.fill(0, "gone", 50)
	cl := fresh.Client(0)
	for _, k := range gone {
		must(t, cl, "DELETED", rig.Command{Verb: "delete", Key: k})
	}
	fresh.MustKai("backup", "create", "--url", url, "--name", "last", "--admin", fresh.Nodes[0].Admin())
	fresh.destroy()

	// Nodes that find nobody found nothing as long as nobody says that the others are lost.
	third := prepare(t, 2, env(16)...)
	third.Configure(2)
	for _, n := range third.Nodes {
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
	}
	rig.Eventually(t, rig.Slow, "nodes say what they wait for", func() error {
		for _, n := range third.Nodes {
			if !strings.Contains(n.Logged(), "kai backup seal --lost") {
				return fmt.Errorf("node %s does not", n.Name)
			}
		}
		return nil
	})
	third.MustKai("backup", "seal", "--lost", "--url", url, "--confirm", "e2e", "--wait", "5s")
	third.MustBeReady()
	generation(third, 3)
	third.checkRecords(count)
	third.holds(kept)
	cl = third.Client(1)
	for _, k := range gone {
		must(t, cl, "END", rig.Command{Verb: "get", Key: k})
	}
	// A founder that dies while it loads begins again.
	if out, err := third.Kai("backup", "seal", "--url", url, "--admin", third.Nodes[0].Admin(), "--confirm", "e2e"); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	third.destroy()
	fourth := prepare(t, 3, env(64)...)
	fourth.Configure(3)
	for _, n := range fourth.Nodes {
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
	}
	for k := range 5 {
		time.Sleep(time.Duration(100+150*k) * time.Millisecond)
		n := fourth.Nodes[k%3]
		n.Kill()
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
	}
	fourth.MustBeReady()
	generation(fourth, 4)
	fourth.checkRecords(count)
	fourth.holds(kept)
}

// TestTwoHalves starts two halves of a group that do not see each other, and could each found a cluster: one does, and the other joins it once it sees it.
func TestTwoHalves(t *testing.T) {
	for round := range 3 {
		t.Run(fmt.Sprint("round ", round), func(t *testing.T) {
			env := []string{"KAI_PARTITIONS=16", "KAI_BACKUP_URL=file://" + t.TempDir(), "KAI_BACKUP_INTERVAL=0"}
			halves := []*cluster{prepare(t, 2, env...), prepare(t, 2, env...)}
			for _, h := range halves {
				h.Configure(2)
				for _, n := range h.Nodes {
					if err := n.Start(); err != nil {
						t.Fatal(err)
					}
				}
			}
			ready := func(h *cluster) bool {
				ready, _ := h.Nodes[0].Readyz()
				return ready
			}
			rig.Eventually(t, rig.Slow, "one half serves", func() error {
				if ready(halves[0]) || ready(halves[1]) {
					return nil
				}
				return errors.New("none does")
			})
			loser := halves[0]
			if ready(loser) {
				loser = halves[1]
			}
			rig.Eventually(t, rig.Slow, "the other half knows of it", func() error {
				for _, n := range loser.Nodes {
					if !strings.Contains(n.Logged(), "kai backup seal --lost") {
						return fmt.Errorf("node %s does not", n.Name)
					}
				}
				return nil
			})
			time.Sleep(3 * time.Second)
			if ready(loser) {
				t.Fatal("both halves serve")
			}
			all := append(append([]*rig.Node{}, halves[0].Nodes...), halves[1].Nodes...)
			seeds := "KAI_DISCOVERY=static:" + all[0].Gossip() + "," + all[2].Gossip()
			for _, n := range loser.Nodes {
				n.Kill()
				if err := n.Start(seeds); err != nil {
					t.Fatal(err)
				}
			}
			ids := map[string]bool{}
			for _, n := range all {
				if err := n.AwaitReady(rig.Slow); err != nil {
					t.Fatal(err)
				}
				st, err := n.Status()
				if err != nil {
					t.Fatal(err)
				}
				ids[st.Cluster.ID] = true
			}
			if len(ids) != 1 {
				t.Errorf("clusters %v", ids)
			}
		})
	}
}
