//go:build linux

package rig

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// box is how nodes run in containers of one image, as locked down as it is meant to run, on a network without a way out. This
// machine is its .254.
type box struct {
	image, network string
	net            string // the first three bytes of its addresses
}

// Boxes makes the network for containers of the image that KAI_E2E_IMAGE names, or skips the test.
func Boxes(t *testing.T) *box {
	t.Helper()
	Wanted(t)
	NeedsTool(t, "docker", "docker.io")
	b := &box{image: os.Getenv("KAI_E2E_IMAGE")}
	if b.image == "" {
		t.Skip("SKIPPED: set KAI_E2E_IMAGE to an image (make image) to have nodes run in containers")
	}
	if out, err := exec.Command("docker", "image", "inspect", b.image).CombinedOutput(); err != nil {
		t.Skipf("SKIPPED: no docker daemon answers, or it has no image %s: %s", b.image, out)
	}
	b.network = fmt.Sprintf("kai-e2e-%d", rand.Uint32())
	for try := 0; ; try++ {
		b.net = fmt.Sprintf("10.%d.%d", 64+rand.IntN(64), rand.IntN(256))
		out, err := exec.Command("docker", "network", "create", "--internal", "--subnet", b.net+".0/24", "--gateway", b.net+".254", b.network).CombinedOutput()
		if err == nil {
			break
		}
		if try == 5 {
			t.Fatalf("docker network create: %v: %s", err, out)
		}
	}
	t.Cleanup(func() { _ = exec.Command("docker", "network", "rm", b.network).Run() })
	return b
}

// Host is this machine's address on the network.
func (b *box) Host() string { return b.net + ".254" }

func (b *box) named(n *Node) string { return b.network + "-" + n.Name }

// command runs a node in a container with a volume for its data, and ends as it ends.
func (b *box) command(n *Node, env []string) *exec.Cmd {
	name := b.named(n)
	args := []string{"run", "--rm", "--name", name, "--network", b.network, "--ip", n.IP, "--read-only", "--cap-drop", "ALL",
		"--security-opt", "no-new-privileges", "-v", name + ":/data"}
	for _, e := range env {
		if _, value, _ := strings.Cut(e, "="); value != "" { // a container starts without variables
			args = append(args, "-e", e)
		}
	}
	return exec.Command("docker", append(args, b.image, "node")...)
}

// Into has all nodes of a prepared cluster run in containers, those to come as well.
func (b *box) Into(c *Cluster) {
	for i, n := range c.Nodes {
		n.Box, n.IP = b, fmt.Sprintf("%s.%d", b.net, i+1)
	}
	// Before the cluster's own cleanup, which only ends processes.
	c.T.Cleanup(func() {
		for _, n := range c.Nodes {
			_ = exec.Command("docker", "rm", "-f", "-v", b.named(n)).Run()
			n.Kill()
			_ = exec.Command("docker", "volume", "rm", "-f", b.named(n)).Run()
		}
	})
}
