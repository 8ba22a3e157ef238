//go:build linux

package e2e

import (
	"errors"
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

// decided returns the first definite reply to a command. It waits only while the node cannot decide, as when a peer
// has just died; a wrong answer is final.
func decided(t *testing.T, cl *client, q command) (r reply) {
	t.Helper()
	eventually(t, slow, q.verb+" "+q.key, func() error {
		r, _ = cl.do(q)
		if r.fate == notApplied || r.fate == unknown {
			return errors.New(r.why)
		}
		return nil
	})
	if r.fate == senseless {
		t.Fatalf("%s %s: %s", q.verb, q.key, r.why)
	}
	return r
}

// must expects a reply. A delete may find that it was done before.
func must(t *testing.T, cl *client, word string, q command) {
	t.Helper()
	r := decided(t, cl, q)
	if r.word != word && (q.verb != "delete" || r.word != "NOT_FOUND") {
		t.Fatalf("%s %s: got %s, want %s", q.verb, q.key, r.word, word)
	}
}

// mustGet expects the value of a key, and returns its token.
func mustGet(t *testing.T, cl *client, key, value string) (token uint64) {
	t.Helper()
	r := decided(t, cl, command{verb: "gets", key: key})
	if r.value != value {
		t.Fatalf("gets %s: got %s %.80q, want %.80q", key, r.word, r.value, value)
	}
	return r.token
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
