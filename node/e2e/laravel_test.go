//go:build linux

package e2e

import (
	"fmt"
	"strconv"
	"testing"
	"time"
)

// laravel returns Laravel with the manual's recipe. It uses the binary protocol when it has a password.
func laravel(t *testing.T) []library {
	recipe := "RECIPE=" + savedRecipe(t, printed(t, "clients.md", "php"))
	probe := []string{"env", recipe, "php", "clients/laravel_probe.php"}
	return []library{
		{name: "Laravel", protocol: "text", command: append(probe, "text")},
		{name: "Laravel", protocol: "binary", command: append(probe, "binary"), quiet: "get multi"},
	}
}

// TestClientsKeepLaravelSessions lets a worker's connection outlive a restart and a crash. A visit may then fail, but
// the session's count must go on.
func TestClientsKeepLaravelSessions(t *testing.T) {
	clientsBuild(t)
	for _, mode := range []string{"reply", "close"} {
		t.Run(mode, func(t *testing.T) {
			c := prepare(t, 1, "KAI_PARTITIONS=16", "KAI_EXPIRATION=true", "KAI_ERRORS="+mode)
			n, probes := c.nodes[0], startProbes(t, laravel(t))
			startAlone(t, n)
			inEach(t, probes, func(p *libraryProbe) error {
				if _, err := p.connect(p.key("session"), n.client(), longTimeout); err != nil {
					return err
				}
				return p.awaitVisit(1)
			})
			for i, end := range []func(){func() { c.stopTogether(n) }, n.kill} {
				end()
				startAlone(t, n)
				inEach(t, probes, func(p *libraryProbe) error { return p.awaitVisit(i + 2) })
			}
		})
	}
}

// awaitVisit reloads a page until it does not fail. It must then show the given count.
func (p *libraryProbe) awaitVisit(want int) error {
	for end := time.Now().Add(slow); ; time.Sleep(100 * time.Millisecond) {
		result, detail, err := p.ask("incr", p.key("session"))
		if err != nil || result == "hit" && detail == strconv.Itoa(want) {
			return err
		}
		if result != "error" || time.Now().After(end) {
			return fmt.Errorf("visit %d got %s %s", want, result, detail)
		}
	}
}
