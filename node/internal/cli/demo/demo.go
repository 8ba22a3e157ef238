// Package demo runs a temporary cluster for kai demo.
//
// Each node is a process, so that the user can kill one. Its standard input is a pipe that only the demo holds open.
// If the demo is killed, the nodes read the end of that pipe, stop, and delete the demo's directory.
package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"kai/node/internal/base/beat"
)

const (
	size = 3
	// marker is a file that identifies a directory as a demo's, which its nodes may delete.
	marker = ".kai-demo"
	// attempts is the number of starts. Another program can take a port before the node binds it.
	attempts     = 3
	startTimeout = 2 * time.Minute
	// restartAfter is long enough for the console to show the node as down.
	restartAfter = 20 * time.Second
)

// Options configures Run.
type Options struct {
	// Node is the command of a process that calls RunNode.
	Node []string
	// Program is how the user has invoked kai, and Environ is the user's environment. Both affect only the guide.
	Program string
	Environ map[string]string
	Out     io.Writer
}

type cluster struct {
	o     Options
	dir   string
	nodes []*node
}

// Run runs the cluster until ctx ends, and then deletes it.
func Run(ctx context.Context, o Options) (err error) {
	c := &cluster{o: o}
	c.printf("Starting %d nodes...\n", size)
	for range attempts {
		err = c.start(ctx)
		if err == nil {
			c.printf("%s", c.guide())
			c.serve(ctx)
		}
		if err := c.remove(); err != nil {
			return err
		}
		if ctx.Err() != nil {
			c.printf("\nThe nodes have stopped, and their data is deleted.\n")
			return nil
		}
		if !errors.Is(err, errExited) {
			break
		}
	}
	return err
}

// printf writes to the user. A closed output is no reason to stop the cluster.
func (c *cluster) printf(format string, args ...any) { _, _ = fmt.Fprintf(c.o.Out, format, args...) }

// start creates the directory and the nodes, and waits until they are ready.
func (c *cluster) start(ctx context.Context) error {
	tmp, err := filepath.Abs(os.TempDir())
	if err == nil {
		c.dir, err = os.MkdirTemp(tmp, "kai-demo-")
	}
	if err != nil {
		return fmt.Errorf("%w; set TMPDIR to a writable directory", err)
	}
	if err := os.WriteFile(filepath.Join(c.dir, marker), nil, 0o600); err != nil {
		return err
	}
	if err := os.Mkdir(filepath.Join(c.dir, "bucket"), 0o700); err != nil {
		return err
	}
	if c.nodes, err = newNodes(c.dir, c.o.Node); err != nil {
		return err
	}
	for _, n := range c.nodes {
		if err := n.start(); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	return awaitReady(ctx, c.nodes)
}

// serve sends the sample load and restarts nodes until ctx ends.
func (c *cluster) serve(ctx context.Context) {
	var all sync.WaitGroup
	for _, n := range c.nodes {
		all.Go(func() { load(ctx, n.client) })
		all.Go(func() { c.supervise(ctx, n) })
	}
	all.Wait()
}

func (c *cluster) supervise(ctx context.Context, n *node) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.exited:
		}
		c.printf("%s has stopped (%s). It restarts in %s.\n", n.name, n.process.ProcessState, restartAfter)
		if !beat.Sleep(ctx, restartAfter) {
			return
		}
		if err := n.start(); err != nil {
			c.printf("%v\n", err)
			return
		}
		c.printf("%s has restarted as process %d.\n", n.name, n.process.Process.Pid)
	}
}

// remove kills the nodes, whose data is not needed, and deletes the directory.
func (c *cluster) remove() error {
	for _, n := range c.nodes {
		n.kill()
	}
	c.nodes = nil
	return os.RemoveAll(c.dir)
}
