//go:build linux

package e2e

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

// withDefaults returns the libraries with no option but their protocol.
func withDefaults(all []library) []library {
	all = slices.Clone(all)
	for i := range all {
		all[i].defaults = true
	}
	return all
}

// TestClientsRestartWithDefaults restarts a node under the idle connections of every library with its defaults.
// A write must then be stored or fail, and a library that watches its connections must not fail.
func TestClientsRestartWithDefaults(t *testing.T) {
	all := withDefaults(libraries(clientsBuild(t)))
	t.Run("direct", func(t *testing.T) {
		c := prepare(t, 1, "KAI_PARTITIONS=16")
		startAlone(t, c.nodes[0])
		restartUnder(c, all, func(library) string { return c.nodes[0].client() })
	})
	t.Run("balancer", func(t *testing.T) {
		c := prepare(t, 1, "KAI_PARTITIONS=16")
		startAlone(t, c.nodes[0])
		front := startPrintedBalancer(t, c)
		restartUnder(c, all, func(l library) string {
			if l.name == pymemcacheDefaults.name {
				return front + ":11311"
			}
			return front + ":11211"
		})
	})
}

func restartUnder(c *cluster, all []library, address func(library) string) {
	t, n, probes := c.t, c.nodes[0], startProbes(c.t, all)
	connectAll := func(purpose string) {
		inEach(t, probes, func(p *libraryProbe) error {
			_, err := p.connect(p.key(purpose), address(p.library), p.timeout())
			return err
		})
	}
	for _, purpose := range []string{"read", "restart", "restart of a reader"} {
		connectAll(purpose)
	}
	inEach(t, probes, func(p *libraryProbe) error {
		key := p.key("restart of a reader") // its new connection does not show that the library uses noreply
		_, openErr := p.expect("ok", "open", key, address(p.library), p.timeout())
		_, _, err := p.ask("get", key)
		if err == nil && p.watches {
			_, err = p.expect("ok", "pool", p.key("read"))
		}
		return errors.Join(openErr, err)
	})
	c.stopTogether(n)
	startAlone(t, n)
	connectAll("back") // waits for the balancer

	inEach(t, probes, func(p *libraryProbe) error {
		if p.watches {
			_, err := p.expect("hit old", "get", p.key("read"))
			return err
		}
		result, _, err := p.ask("get", p.key("read"))
		if result == "miss" && !slices.Contains(missesProveNothing, p.name) {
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
	all := withDefaults(libraries(clientsBuild(t)))
	c := start(t, 2, "KAI_PARTITIONS=16")
	tr := &errorTrial{cluster: c, probes: startProbes(t, all)}
	for range all {
		tr.seen = append(tr.seen, sightings{})
	}
	tr.meet(noQuorum, c.nodes[0], 0, c.nodes[1].kill)
	c.again()
	tr.meet(crashed, c.nodes[0], 0, c.nodes[0].kill)
	for _, p := range tr.probes {
		seen := tr.seen[p.index].cell(noQuorum, crashed)
		reportsAll := p.name == "gomemcache" || p.name == "memjs" || p.name == "spymemcached" && p.protocol == "text"
		if reportsAll && seen != "error" || p.name != pymemcacheDefaults.name && strings.Contains(seen, "lost write") {
			t.Errorf("%s hides a failure: %s", p.library, seen)
		}
	}
}

// missesProveNothing lists the libraries of which docs/clients.md says so.
var missesProveNothing = []string{
	"python-memcached", "python-binary-memcached", "PHP memcache", "Cache::Memcached", "Cache::Memcached::Fast",
}
