//go:build linux

package ordinary

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

const (
	// checkInterval is that of HAProxy, which needs two checks to notice a change.
	checkInterval  = 200 * time.Millisecond
	balancerNotice = 4 * checkInterval
	// quietTime is how long no missing write may appear before the rest count as lost.
	quietTime = 1500 * time.Millisecond
)

// site is one system's servers and proxies for one round: three nodes of Kai, or one memcached.
type site struct {
	*rig.Cluster
	binary  string // with which a node restarts; empty for memcached
	proxyIP string
	quota   time.Duration // see saturate
}

func (s *site) isMemcached() bool { return s.binary == "" }

// launchSite starts servers without waiting for them. Kai's nodes run initial until they restart.
func launchSite(t *testing.T, initial, binary string) *site {
	s := &site{binary: binary, proxyIP: rig.ClaimNet(t) + ".1"}
	if s.isMemcached() {
		s.Cluster = rig.Prepare(t, 1)
		s.Nodes[0].Wrap = []string{"sh", "-c", `exec memcached -u root -l "$KAI_LISTEN"`}
	} else {
		s.Cluster = rig.Prepare(t, 3, "KAI_PARTITIONS=64", "KAI_MEMORY_LIMIT=512MiB", "GOMAXPROCS=2",
			"KAI_SHUTDOWN_DELAY="+balancerNotice.String())
		s.Configure(3)
	}
	for _, n := range s.Nodes {
		n.Bin = initial
		s.MustLaunch(n)
	}
	return s
}

// open waits for the servers, stores the keys that pages read, and starts the proxies.
func (s *site) open() {
	if !s.isMemcached() {
		s.MustBeReady()
	}
	s.MustServe()
	client := s.Client(0)
	defer client.Close()
	for i := range 3 {
		reply, _ := client.Do(rig.Command{Verb: "set", Key: fmt.Sprint("shared-", i), Value: "value"})
		if reply.Word != "STORED" {
			s.T.Fatalf("cannot store the keys that pages read: %v", reply)
		}
	}
	s.startHAProxy()
	s.startRelay()
	s.startTwemproxy()
}

// restart stops each node in turn with SIGTERM, starts it on its disk, and waits until HAProxy uses it again.
func (s *site) restart(nodes ...*rig.Node) error {
	for _, n := range nodes {
		if err := n.End(syscall.SIGTERM, rig.Slow); err != nil {
			return fmt.Errorf("stop of node %s: %w", n.Name, err)
		}
		time.Sleep(2 * brief) // so that frequent clients meet the outage in every round
		n.Bin = s.binary
		if err := n.Start(); err != nil {
			return err
		}
		if !s.isMemcached() {
			if err := n.AwaitReady(rig.Slow); err != nil {
				return err
			}
		}
		time.Sleep(balancerNotice)
	}
	return nil
}

// missing returns the keys whose values do not contain their names. Writes that no client waited for may still be
// queued, so it reads until no more of them appear.
func missing(keys []string, read func([]string) (map[string]string, error)) ([]string, error) {
	keys = slices.Clone(keys)
	for progress := time.Now(); ; time.Sleep(quietTime / 5) {
		quiet := time.Since(progress) >= quietTime
		values, err := read(keys)
		if err != nil {
			return nil, fmt.Errorf("cannot verify the writes: %w", err)
		}
		before := len(keys)
		// Dalli wraps a value in Ruby's serialization.
		keys = slices.DeleteFunc(keys, func(key string) bool { return strings.Contains(values[key], key) })
		switch {
		case len(keys) == 0:
			return nil, nil
		case len(keys) < before:
			progress = time.Now()
		case quiet:
			return keys, nil
		}
	}
}
