//go:build linux

package e2e

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"strconv"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"kai/node/internal/test/rig"
)

const (
	floodConnections = 32
	floodMemory      = 512 << 20
)

// flood is a set of values that floodConnections connections pipeline without waiting for replies.
type flood struct {
	name       string
	each, size int // values of one connection, and their bytes
}

func (f flood) key(conn, i int) string { return fmt.Sprintf("%s-%d-%d", f.name, conn, i) }

func (f flood) value(key string) []byte { return bytes.Repeat([]byte(key), f.size/len(key)+1)[:f.size] }

func (f flood) set(nodes []*rig.Node) error {
	return f.pipeline(nodes,
		func(key string) []byte { return fmt.Appendf(nil, "set %s 0 0 %d\r\n%s\r\n", key, f.size, f.value(key)) },
		func(string) []byte { return []byte("STORED\r\n") })
}

func (f flood) get(nodes []*rig.Node) error {
	return f.pipeline(nodes,
		func(key string) []byte { return fmt.Appendf(nil, "get %s\r\n", key) },
		func(key string) []byte {
			return fmt.Appendf(nil, "VALUE %s 0 %d\r\n%s\r\nEND\r\n", key, f.size, f.value(key))
		})
}

// pipeline sends a request for every key, and returns the first reply that is not the expected one.
func (f flood) pipeline(nodes []*rig.Node, request, reply func(key string) []byte) error {
	var all errgroup.Group
	for conn := range floodConnections {
		nc, err := net.DialTimeout("tcp", nodes[conn%len(nodes)].Client(), rig.Patience)
		if err != nil {
			return errors.Join(err, all.Wait())
		}
		_ = nc.SetDeadline(time.Now().Add(5 * rig.Slow))
		all.Go(func() error {
			out := bufio.NewWriter(nc)
			for i := range f.each {
				_, _ = out.Write(request(f.key(conn, i))) // the reader reports failures
			}
			_ = out.Flush()
			return nil
		})
		all.Go(func() error {
			defer nc.Close()
			in := bufio.NewReader(nc)
			for i := range f.each {
				want := reply(f.key(conn, i))
				line, err := in.ReadBytes('\n')
				rest, ok := bytes.CutPrefix(want, line)
				if err != nil || !ok {
					return fmt.Errorf("%s: %q, %v", f.key(conn, i), line, err)
				}
				got := make([]byte, len(rest))
				if _, err := io.ReadFull(in, got); err != nil || !bytes.Equal(got, rest) {
					return fmt.Errorf("%s: wrong value, %v", f.key(conn, i), err)
				}
			}
			return nil
		})
	}
	return all.Wait()
}

func startFlooded(t *testing.T, nodes int) *cluster {
	c := start(t, nodes, "KAI_PARTITIONS=64", fmt.Sprint("KAI_MEMORY_LIMIT=", floodMemory))
	c.awaitLinks()
	return c
}

var anonymous = regexp.MustCompile(`RssAnon:\s+(\d+) kB`)

// watchMemory fails the test if a node's anonymous memory ever exceeds its budget.
func watchMemory(t *testing.T, nodes []*rig.Node) {
	stop, stopped := make(chan struct{}), make(chan struct{})
	var peak int64
	go func() {
		defer close(stopped)
		for {
			for _, n := range nodes {
				pid, _ := n.Running()
				status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
				if m := anonymous.FindSubmatch(status); m != nil {
					kb, _ := strconv.ParseInt(string(m[1]), 10, 64)
					peak = max(peak, kb<<10)
				}
			}
			select {
			case <-stop:
				return
			case <-time.After(20 * time.Millisecond):
			}
		}
	}()
	t.Cleanup(func() {
		close(stop)
		<-stopped
		if t.Logf("peak anonymous memory: %s", mebibytes(peak)); peak == 0 || peak > floodMemory {
			t.Errorf("the budget is %s", mebibytes(floodMemory))
		}
	})
}

// TestFlood uses four nodes, so that some values are read over a peer link.
func TestFlood(t *testing.T) {
	c := startFlooded(t, 4)
	watchMemory(t, c.Nodes)
	for _, f := range []flood{
		{"tiny", 1000, 100}, {"small", 128, 10_000}, {"large", 16, 100_000}, {"huge", 10, 1_000_000},
	} {
		if err := f.set(c.Nodes); err != nil {
			t.Fatalf("storing: %v", err)
		}
		if err := f.get(c.Nodes[:1]); err != nil {
			t.Fatalf("reading: %v", err)
		}
	}
}

// TestFloodWithLaggingReplica lets one node run for a third of the time.
func TestFloodWithLaggingReplica(t *testing.T) {
	c := startFlooded(t, 3)
	watchMemory(t, c.Nodes)
	f, done := flood{"huge", 6, 1_000_000}, make(chan error, 1)
	go func() { done <- errors.Join(f.set(c.Nodes[:2]), f.get(c.Nodes[:2])) }()
	for {
		c.Nodes[2].Signal(syscall.SIGSTOP)
		time.Sleep(100 * time.Millisecond)
		c.Nodes[2].Resume()
		select {
		case err := <-done:
			if err != nil {
				t.Fatal(err)
			}
			return
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// TestFloodThroughTableStall stalls the tables of two replicas for longer than the request timeout. The flood enters
// through the third node, which learns of the stall only from its peers.
func TestFloodThroughTableStall(t *testing.T) {
	c := startFlooded(t, 3)
	watchMemory(t, c.Nodes)
	var restores []func()
	for _, n := range c.Nodes[1:] {
		restores = append(restores, tamper(t, n, "msync", "delay_enter=600s")) // only Badger uses msync
	}
	f, done := flood{"large", 32, 100_000}, make(chan error, 1)
	go func() { done <- f.set(c.Nodes[:1]) }()
	rig.Eventually(t, 2*rig.Slow, "the flood has waited for three request timeouts", func() error {
		waited, err := c.Nodes[0].Labelled("kai_admission_wait_seconds_total")
		if seconds := waited[`cause="backlog"`]; err == nil && seconds < 6*floodConnections {
			err = fmt.Errorf("%v", waited)
		}
		return err
	})
	must(t, c.Client(0), "STORED", rig.Command{Verb: "set", Key: "light", Value: "not held"})
	for _, restore := range restores {
		restore()
	}
	if err := errors.Join(<-done, f.get(c.Nodes)); err != nil {
		t.Fatal(err)
	}
}

// TestFloodWithReleasedPeer has a node of the release on the other end of bulk connections.
func TestFloodWithReleasedPeer(t *testing.T) {
	c := prepare(t, 3, "KAI_PARTITIONS=64")
	c.Nodes[2].Bin = rig.Released(t)
	c.found().awaitLinks()
	f := flood{"huge", 2, 1_000_000}
	if err := errors.Join(f.set(c.Nodes[:2]), f.get(c.Nodes)); err != nil {
		t.Fatal(err)
	}
	lane := regexp.MustCompile(`peer link up.*"lane":"bulk".*` + c.Nodes[2].IP)
	if !lane.MatchString(c.Nodes[0].Logged()) {
		t.Error("there was no bulk connection to the older node")
	}
}
