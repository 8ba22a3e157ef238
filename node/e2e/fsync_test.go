//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// syncs are the calls that make something durable; io_submit is how the log does it.
const syncs = "io_submit,fsync,fdatasync,msync,sync_file_range,syncfs"

// failSyncs makes every flush to disk of a running node fail with EIO, until the returned function
// is called.
func failSyncs(t *testing.T, n *rig.Node) (restore func()) {
	t.Helper()
	return tamperSyncs(t, n, "error=EIO")
}

// tamperSyncs has strace do something to every flush to disk of a running node, until the returned function is called.
func tamperSyncs(t *testing.T, n *rig.Node, how string) (restore func()) {
	t.Helper()
	return tamper(t, n, syncs, how)
}

// tamper is tamperSyncs for a comma-separated list of system calls.
func tamper(t *testing.T, n *rig.Node, calls, how string) (restore func()) {
	t.Helper()
	strace := rig.NeedsTool(t, "strace", "strace")
	pid, _ := n.Running()
	cmd := exec.Command(strace, "-f", "-qq", "-o", "/dev/null", "-e", "trace="+calls,
		"-e", "inject="+calls+":"+how, "-p", strconv.Itoa(pid))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM} // it detaches
	var said strings.Builder
	cmd.Stderr = &said
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		_ = cmd.Wait() // it always ends by our signal
		close(ended)
	}()
	restore = func() {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		select {
		case <-ended:
		case <-time.After(5 * time.Second): // it does not hear in the middle of a delay
			_ = cmd.Process.Kill()
			<-ended
		}
	}
	t.Cleanup(restore)
	for !traced(pid) {
		select {
		case <-ended:
			t.Skipf("SKIPPED: strace may not attach here: %s", said.String())
		case <-time.After(10 * time.Millisecond):
		}
	}
	return restore
}

// traced reports whether every thread of a process has a tracer.
func traced(pid int) bool {
	out, _ := exec.Command("sh", "-c", fmt.Sprintf("cat /proc/%d/task/*/status", pid)).Output()
	pids := regexp.MustCompile(`(?m)^TracerPid:\s+(\d+)$`).FindAllStringSubmatch(string(out), -1)
	for _, p := range pids {
		if p[1] == "0" {
			return false
		}
	}
	return len(pids) > 0
}

// TestFsyncErrors: after a failed fsync nobody knows what is on disk, and a second one may well
// succeed without having written anything. So the node must stop voting, say so, and stay so until
// it was restarted; the others go on.
func TestFsyncErrors(t *testing.T) {
	rig.Wanted(t)
	c := start(t, 3)
	a, b, bad := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	keys := c.fill(2, "before", 200)
	restore := failSyncs(t, bad)
	cl := c.Client(0)
	rig.Eventually(t, rig.Slow, "the node with the bad disk says so in /readyz", func() error {
		cl.Do(rig.Command{Verb: "set", Key: "prod", Value: "1"})
		if ready, why := bad.Readyz(); ready {
			return fmt.Errorf("ready: %s", why)
		}
		return nil
	})
	_, why := bad.Readyz()
	if !strings.Contains(why, "vote") && !strings.Contains(why, "disk") {
		t.Errorf("/readyz does not say that the node has stopped voting: %s", why)
	}
	if log := strings.ToLower(bad.Logged()); !strings.Contains(log, "sync") || !strings.Contains(log, "input/output error") {
		t.Errorf("the log says nothing of a failed fsync:\n%s", bad.Tail(5))
	}
	keys = append(keys, c.fill(0, "during", 200)...)
	keys = append(keys, c.fill(1, "during-b", 200)...)
	restore()
	if ready, _ := bad.Readyz(); ready {
		t.Error("the node is ready again although it cannot know what is on its disk")
	}
	votesNot(t, c, a, b)
	bad.Kill()
	c.Again()
	c.holds(keys)
	a.Kill()
	rig.Eventually(t, rig.Slow, "the restarted node votes", func() error {
		return (&rig.Cluster{Nodes: []*rig.Node{b, bad}}).Serves()
	})
}

// A node whose disk hangs ends when it is told to: as long as it runs, the others hold it for alive, and do not replace it.
func TestNodeWithAHungDiskEnds(t *testing.T) {
	rig.Wanted(t)
	c := start(t, 3)
	c.fill(0, "before", 20)
	bad := c.Nodes[2]
	own := c.mustOwn(bad)
	restore := tamperSyncs(t, bad, "delay_enter=600000000")
	rig.Eventually(t, rig.Slow, "the node notices that its disk hangs", func() error {
		_, _ = c.Client(0).Do(rig.Command{Verb: "set", Key: "prod", Value: "1"})
		if !strings.Contains(bad.Logged(), "store_disk_hangs") {
			return fmt.Errorf("it did not say so:\n%s", bad.Tail(3))
		}
		return nil
	})
	bad.Signal(syscall.SIGTERM)
	rig.Eventually(t, 3*rig.Slow, "the others hold it for dead", func() error {
		s, err := c.Nodes[0].Status()
		for _, o := range s.Nodes {
			if o.ID == own.ID && o.Alive {
				return errors.New("it is alive to them")
			}
		}
		return err
	})
	restore()
	bad.Kill()
}

// votesNot stops node b: with a good node and one that must not vote, no write may be acknowledged.
func votesNot(t *testing.T, c *cluster, a, b *rig.Node) {
	t.Helper()
	b.Kill()
	cl, err := rig.Dial(a.Client())
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	for i := range 5 {
		if r, _ := cl.Do(rig.Command{Verb: "set", Key: fmt.Sprintf("vote-%d", i), Value: "1"}); r.Word == "STORED" {
			t.Error("a write was acknowledged with one good replica: the node with the bad disk voted")
		}
	}
	if err := b.Start(); err != nil {
		t.Fatal(err)
	}
	if err := b.AwaitReady(rig.Slow); err != nil {
		t.Fatal(err)
	}
}
