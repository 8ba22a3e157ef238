//go:build linux

package e2e

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"kai/node/internal/test/rig"
)

// withDefaults returns the libraries with no option but their protocol.
func withDefaults(all []rig.Library) []rig.Library {
	all = slices.Clone(all)
	for i := range all {
		all[i].Defaults = true
	}
	return all
}

// TestClientsRestartWithDefaults restarts a node under the idle connections of every library with its defaults.
// A write must then be stored or fail, and a library that watches its connections must not fail.
func TestClientsRestartWithDefaults(t *testing.T) {
	all := withDefaults(rig.Libraries(clientsBuild(t)))
	t.Run("direct", func(t *testing.T) {
		c := prepare(t, 1, "KAI_PARTITIONS=16")
		startAlone(t, c.Nodes[0])
		restartUnder(c, all, func(rig.Library) string { return c.Nodes[0].Client() })
	})
	t.Run("balancer", func(t *testing.T) {
		c := prepare(t, 1, "KAI_PARTITIONS=16")
		startAlone(t, c.Nodes[0])
		front := startPrintedBalancer(t, c)
		restartUnder(c, all, func(l rig.Library) string {
			if l.Name == pymemcacheDefaults.Name {
				return front + ":11311"
			}
			return front + ":11211"
		})
	})
}

func restartUnder(c *cluster, all []rig.Library, address func(rig.Library) string) {
	t, n, probes := c.T, c.Nodes[0], rig.StartProbes(c.T, all)
	connectAll := func(purpose string) {
		inEach(t, probes, func(p *rig.LibraryProbe) error {
			_, err := p.Connect(p.Key(purpose), address(p.Library), p.Timeout())
			return err
		})
	}
	for _, purpose := range []string{"read", "restart", "restart of a reader"} {
		connectAll(purpose)
	}
	inEach(t, probes, func(p *rig.LibraryProbe) error {
		key := p.Key("restart of a reader") // its new connection does not show that the library uses noreply
		_, openErr := p.Expect("ok", "open", key, address(p.Library), p.Timeout())
		_, _, err := p.Ask("get", key)
		if err == nil && p.Watches {
			_, err = p.Expect("ok", "pool", p.Key("read"))
		}
		return errors.Join(openErr, err)
	})
	c.stopTogether(n)
	startAlone(t, n)
	connectAll("back") // waits for the balancer

	inEach(t, probes, func(p *rig.LibraryProbe) error {
		if p.Watches {
			_, err := p.Expect("hit old", "get", p.Key("read"))
			return err
		}
		result, _, err := p.Ask("get", p.Key("read"))
		if result == "miss" && !slices.Contains(missesProveNothing, p.Name) {
			return errors.New("a read after the restart is a miss")
		}
		return err
	})
	writeOnOldConnections(t, n, probes, "restart")
	writeOnOldConnections(t, n, probes, "restart of a reader")
}

// TestClientsFailWithDefaults lets every library with its defaults meet a missing quorum and a crash. Only noreply may
// hide a failed write, and the libraries for which docs/clients.md has no advice must report every failure.
func TestClientsFailWithDefaults(t *testing.T) {
	all := withDefaults(rig.Libraries(clientsBuild(t)))
	c := start(t, 2, "KAI_PARTITIONS=16")
	tr := &errorTrial{cluster: c, probes: rig.StartProbes(t, all)}
	for range all {
		tr.seen = append(tr.seen, sightings{})
	}
	tr.meet(noQuorum, c.Nodes[0], 0, c.Nodes[1].Kill)
	c.Again()
	tr.meet(crashed, c.Nodes[0], 0, c.Nodes[0].Kill)
	for _, p := range tr.probes {
		seen := tr.seen[p.Index].cell(noQuorum, crashed)
		reportsAll := p.Name == "gomemcache" || p.Name == "memjs" || p.Name == "spymemcached" && p.Protocol == "text"
		if reportsAll && seen != "error" || p.Name != pymemcacheDefaults.Name && strings.Contains(seen, "lost write") {
			t.Errorf("%s hides a failure: %s", p.Library, seen)
		}
	}
}

// missesProveNothing lists the libraries of which docs/clients.md says so.
var missesProveNothing = []string{
	"python-memcached", "python-binary-memcached", "PHP memcache", "Cache::Memcached", "Cache::Memcached::Fast",
}
