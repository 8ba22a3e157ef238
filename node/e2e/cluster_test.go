//go:build linux

package e2e

import (
	"testing"

	"kai/node/internal/test/rig"
)

// cluster adds the steps of this package's scenarios to the rig's cluster.
type cluster struct{ *rig.Cluster }

func prepare(t *testing.T, n int, env ...string) *cluster {
	t.Helper()
	return &cluster{rig.Prepare(t, n, env...)}
}

// found starts all nodes of a prepared cluster and waits until they are ready.
func (c *cluster) found() *cluster {
	c.T.Helper()
	c.Configure(len(c.Nodes))
	for _, n := range c.Nodes {
		if err := n.Start(); err != nil {
			c.T.Fatal(err)
		}
	}
	c.MustBeReady()
	return c
}

// start is prepare and found.
func start(t *testing.T, n int, env ...string) *cluster {
	t.Helper()
	return prepare(t, n, env...).found()
}

// in is the same cluster on behalf of a subtest.
func (c *cluster) in(t *testing.T) *cluster {
	d := *c.Cluster
	d.T = t
	return &cluster{&d}
}
