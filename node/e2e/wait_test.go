//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"testing"

	"kai/node/internal/test/rig"
)

// advance waits until the clients have had that many more definite replies, both to commands and to inserts.
func (l *load) advance(t *testing.T, replies int) {
	t.Helper()
	commands, inserts := l.History.Count(rig.Definite), l.ledger.Count(rig.Definite)
	rig.Eventually(t, rig.Slow, "the clients make progress", func() error {
		if got := min(l.History.Count(rig.Definite)-commands, l.ledger.Count(rig.Definite)-inserts); got < replies {
			return fmt.Errorf("%d of %d replies", got, replies)
		}
		return nil
	})
}

// decided returns the first definite reply to a command. It waits only while the node cannot decide, as when a peer
// has just died; a wrong answer is final.
func decided(t *testing.T, cl *rig.Client, q rig.Command) (r rig.Reply) {
	t.Helper()
	rig.Eventually(t, rig.Slow, q.Verb+" "+q.Key, func() error {
		r, _ = cl.Do(q)
		if r.Fate == rig.NotApplied || r.Fate == rig.Unknown {
			return errors.New(r.Why)
		}
		return nil
	})
	if r.Fate == rig.Senseless {
		t.Fatalf("%s %s: %s", q.Verb, q.Key, r.Why)
	}
	return r
}

// must expects a reply. A delete may find that it was done before.
func must(t *testing.T, cl *rig.Client, word string, q rig.Command) {
	t.Helper()
	r := decided(t, cl, q)
	if r.Word != word && (q.Verb != "delete" || r.Word != "NOT_FOUND") {
		t.Fatalf("%s %s: got %s, want %s", q.Verb, q.Key, r.Word, word)
	}
}

// mustGet expects the value of a key, and returns its token.
func mustGet(t *testing.T, cl *rig.Client, key, value string) (token uint64) {
	t.Helper()
	r := decided(t, cl, rig.Command{Verb: "gets", Key: key})
	if r.Value != value {
		t.Fatalf("gets %s: got %s %.80q, want %.80q", key, r.Word, r.Value, value)
	}
	return r.Token
}

// awaitLinks waits until each running node has working links to exactly the other running nodes.
func (c *cluster) awaitLinks() {
	c.T.Helper()
	live := c.Live()
	for _, n := range live {
		rig.Eventually(c.T, rig.Slow, "node "+n.Name+" is connected to the running nodes", func() error {
			links, err := n.Labelled("kai_peer_up")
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
