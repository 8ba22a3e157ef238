//go:build linux

package e2e

import (
	"fmt"
	"testing"
)

// advance waits until the clients have had that many more definite replies, both to commands and to inserts.
func (l *load) advance(t *testing.T, replies int) {
	t.Helper()
	commands, inserts := l.h.count(definite), l.ledger.count(definite)
	eventually(t, slow, "the clients make progress", func() error {
		if got := min(l.h.count(definite)-commands, l.ledger.count(definite)-inserts); got < replies {
			return fmt.Errorf("%d of %d replies", got, replies)
		}
		return nil
	})
}

// awaitLinks waits until each running node has working links to exactly the other running nodes.
func (c *cluster) awaitLinks() {
	c.t.Helper()
	live := c.live()
	for _, n := range live {
		eventually(c.t, slow, "node "+n.name+" is connected to the running nodes", func() error {
			links, err := n.labelled("kai_peer_up")
			up := 0
			for _, value := range links {
				up += int(value)
			}
			if err == nil && up != len(live)-1 {
				err = fmt.Errorf("%d links are up, want %d", up, len(live)-1)
			}
			return err
		})
	}
}
