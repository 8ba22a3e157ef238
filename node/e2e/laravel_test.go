//go:build linux

package e2e

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// TestClientsKeepLaravelSessions lets a worker's connection outlive a restart and a crash. A visit may then fail, but
// the session's count must go on.
func TestClientsKeepLaravelSessions(t *testing.T) {
	clientsBuild(t)
	for _, mode := range []string{"reply", "close"} {
		t.Run(mode, func(t *testing.T) {
			c := prepare(t, 1, "KAI_PARTITIONS=16", "KAI_EXPIRATION=true", "KAI_ERRORS="+mode)
			n, probes := c.Nodes[0], rig.StartProbes(t, rig.Laravel(t))
			startAlone(t, n)
			inEach(t, probes, func(p *rig.LibraryProbe) error {
				if _, err := p.Connect(p.Key("session"), n.Client(), rig.LongTimeout); err != nil {
					return err
				}
				return awaitVisit(p, 1)
			})
			for i, end := range []func(){func() { c.stopTogether(n) }, n.Kill} {
				end()
				startAlone(t, n)
				inEach(t, probes, func(p *rig.LibraryProbe) error { return awaitVisit(p, i+2) })
			}
		})
	}
}

// awaitVisit reloads a page until it does not fail. It must then show the given count.
func awaitVisit(p *rig.LibraryProbe, want int) error {
	for end := time.Now().Add(rig.Slow); ; time.Sleep(100 * time.Millisecond) {
		result, detail, err := p.Ask("incr", p.Key("session"))
		if err != nil || result == "hit" && detail == strconv.Itoa(want) {
			return err
		}
		if result != "error" || time.Now().After(end) {
			return fmt.Errorf("visit %d got %s %s", want, result, detail)
		}
	}
}
