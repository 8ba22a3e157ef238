//go:build linux

package rig

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// Slow bounds waits for things that take a moment on an idle machine and much longer on a busy one.
const Slow = 60 * time.Second

// Cluster is a set of nodes that found one cluster together.
type Cluster struct {
	T     *testing.T
	Dir   string
	Nodes []*Node
	Loads *atomic.Int64 // how many there were
}

// Prepare makes a cluster of n nodes that are not started yet. env are further KAI_ settings of all.
// Whatever runs at the end of the test is killed then, and the logs are shown if the test failed.
func Prepare(t *testing.T, n int, env ...string) *Cluster {
	t.Helper()
	Wanted(t)
	// The first call registers the removal of all the test's directories. Cleanups run in reverse order, so a bucket
	// that is created later is still removed only after the nodes that write to it have been killed.
	t.TempDir()
	dir, err := os.MkdirTemp("", "kai-e2e-")
	if err != nil {
		t.Fatal(err)
	}
	c := &Cluster{T: t, Dir: dir, Loads: new(atomic.Int64)}
	subnet := ClaimNet(t)
	for i := range n {
		name := string(rune('a' + i))
		c.Nodes = append(c.Nodes, &Node{
			Name: name, IP: fmt.Sprintf("%s.%d", subnet, i+1),
			Data: filepath.Join(dir, name), Log: filepath.Join(dir, name+".log"), Env: env,
		})
	}
	t.Cleanup(c.cleanup)
	return c
}

// ClaimNet returns the first three bytes of addresses that no other test has, in any process, until this one ends.
func ClaimNet(t *testing.T) string {
	t.Helper()
	for try := 0; ; try++ {
		ip := fmt.Sprintf("127.%d.%d", 1+rand.IntN(254), rand.IntN(256))
		claim, err := net.Listen("tcp", ip+".255:11210")
		if err == nil {
			t.Cleanup(func() { _ = claim.Close() })
			return ip
		}
		if try == 5 {
			t.Fatal(err)
		}
	}
}

// Configure tells the nodes of a prepared cluster of each other, and how many of them found it.
func (c *Cluster) Configure(expect int) {
	var seeds []string
	for _, n := range c.Nodes {
		seeds = append(seeds, n.Gossip())
	}
	for _, n := range c.Nodes {
		n.Env = append([]string{"KAI_CLUSTER=e2e", fmt.Sprintf("KAI_BOOTSTRAP_EXPECT=%d", expect)}, n.Env...)
		if len(c.Nodes) > 1 {
			n.Env = append(n.Env, "KAI_DISCOVERY=static:"+strings.Join(seeds, ","))
		}
	}
}

// MustBeReady waits until all nodes are ready.
func (c *Cluster) MustBeReady() {
	c.T.Helper()
	for _, n := range c.Nodes {
		if err := n.AwaitReady(Slow); err != nil {
			c.T.Fatal(err)
		}
	}
}

// Revive starts the nodes that do not run, and continues those that are stopped.
func (c *Cluster) Revive() error {
	var errs []error
	for _, n := range c.Nodes {
		n.Resume()
		if _, ok := n.Running(); !ok {
			n.Kill() // forgets a process that ended by itself
			errs = append(errs, n.Start())
		}
	}
	return errors.Join(errs...)
}

// Serves reports why the cluster does not serve through every node: a set and a get must succeed, on
// a key of each of many partitions.
func (c *Cluster) Serves() error {
	for _, n := range c.Nodes {
		if _, ok := n.Running(); !ok {
			continue
		}
		cl, err := Dial(n.Client())
		if err != nil {
			return err
		}
		defer cl.Close()
		for i := range 64 {
			key := fmt.Sprintf("serves-%d", i)
			if r, _ := cl.Do(Command{Verb: "set", Key: key, Value: n.Name}); r.Word != "STORED" {
				return fmt.Errorf("set through node %s: %s%s", n.Name, r.Word, r.Why)
			}
			if r, _ := cl.Do(Command{Verb: "get", Key: key}); r.Value != n.Name {
				return fmt.Errorf("get through node %s: %s%s %q", n.Name, r.Word, r.Why, r.Value)
			}
		}
	}
	return nil
}

// MustServe waits until the cluster serves through every node that runs.
func (c *Cluster) MustServe() {
	c.T.Helper()
	Eventually(c.T, Slow, "the cluster serves through every node that runs", c.Serves)
}

// Again starts what does not run, and waits until the cluster serves through every node.
func (c *Cluster) Again() {
	c.T.Helper()
	if err := c.Revive(); err != nil {
		c.T.Fatal(err)
	}
	c.MustBeReady()
	Eventually(c.T, Slow, "the cluster serves through every node again", c.Serves)
}

// Client connects to node i; the test ends when that fails.
func (c *Cluster) Client(i int) *Client {
	c.T.Helper()
	cl, err := Dial(c.Nodes[i].Client())
	if err != nil {
		c.T.Fatal(err)
	}
	c.T.Cleanup(cl.Close)
	return cl
}

// Eventually polls ok until it returns no error; the test ends with the last one after limit.
func Eventually(t *testing.T, limit time.Duration, what string, ok func() error) {
	t.Helper()
	for end := time.Now().Add(limit); ; time.Sleep(100 * time.Millisecond) {
		err := ok()
		if err == nil {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("%s: not within %v: %v", what, limit, err)
		}
	}
}

func (c *Cluster) cleanup() {
	for _, n := range c.Nodes {
		n.Signal(syscall.SIGKILL)
	}
	for _, n := range c.Nodes {
		n.Kill()
		if c.T.Failed() {
			c.T.Logf("---- log of node %s\n%s", n.Name, n.Tail(25))
		}
		for _, panicked := range []string{"\npanic: ", "\nfatal error: ", "DATA RACE"} {
			if log := n.Logged(); strings.Contains(log, panicked) {
				at := strings.Index(log, panicked)
				c.T.Errorf("node %s crashed:\n%s", n.Name, log[at:min(len(log), at+3000)])
			}
		}
	}
	if os.Getenv("KAI_E2E_KEEP") != "" {
		c.T.Log("kept:", c.Dir)
		return
	}
	_ = os.RemoveAll(c.Dir)
}

// Add prepares one more node of a founded cluster; started, it finds the founders as they found each other.
func (c *Cluster) Add() *Node {
	first := c.Nodes[0]
	i := len(c.Nodes)
	name := string(rune('a' + i))
	n := &Node{
		Name: name, IP: fmt.Sprintf("%s.%d", first.IP[:strings.LastIndex(first.IP, ".")], i+1),
		Data: filepath.Join(c.Dir, name), Log: filepath.Join(c.Dir, name+".log"), Env: first.Env, Box: first.Box,
	}
	c.Nodes = append(c.Nodes, n)
	return n
}

// MustStart starts nodes, at once, and waits until they are ready.
func (c *Cluster) MustStart(nodes ...*Node) {
	c.T.Helper()
	for _, n := range nodes {
		if err := n.Start(); err != nil {
			c.T.Fatal(err)
		}
	}
	for _, n := range nodes {
		if err := n.AwaitReady(Slow); err != nil {
			c.T.Fatal(err)
		}
	}
}

func (c *Cluster) MustLaunch(n *Node, env ...string) {
	c.T.Helper()
	if err := n.Start(env...); err != nil {
		c.T.Fatal(err)
	}
}

// Within polls a condition, and reports whether it held within the limit.
func Within(limit time.Duration, holds func() bool) bool {
	for end := time.Now().Add(limit); !holds(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			return false
		}
	}
	return true
}
