//go:build linux

package e2e

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"kai/node/internal/test/judge"
	"kai/node/internal/test/rig"
)

// load is clients at work while a test does something to the cluster: some run all commands on a few keys,
// whose history is checked, others insert keys that must all be there in the end.
type load struct {
	*judge.Workload
	ledger judge.Ledger
	cancel context.CancelFunc
	done   sync.WaitGroup
}

// load starts clients on the nodes. Keys are told apart by a number, so that one cluster may bear several
// loads, one after the other.
func (c *cluster) load(seed uint64, on ...*rig.Node) *load {
	c.T.Helper()
	var addrs []string
	for _, n := range on {
		addrs = append(addrs, n.Client())
	}
	return c.loadAt(seed, addrs...)
}

// loadAt is load, on addresses: a load balancer's.
func (c *cluster) loadAt(seed uint64, addrs ...string) *load {
	c.T.Helper()
	prefix := fmt.Sprintf("load-%d-", c.Loads.Add(1))
	l := &load{Workload: &judge.Workload{Clients: 8, Keys: 2, Pause: 6 * time.Millisecond, Turn: 2 * time.Second, History: judge.NewHistory(), Seed: seed, Prefix: prefix}}
	l.Addrs = addrs
	ctx, cancel := context.WithCancel(c.T.Context())
	l.cancel = cancel
	l.done.Go(func() { l.Workload.Run(ctx) })
	l.done.Go(func() { l.ledger.Insert(ctx, addrs, prefix, seed) })
	c.T.Cleanup(l.stop)
	return l
}

// stop ends the clients and waits for their last replies.
func (l *load) stop() {
	l.cancel()
	l.done.Wait()
}

// enough definite replies, of commands and of inserts, for a load to show something.
const enough = 200

// verify lets the clients go on until they have heard enough, stops them, and checks all they heard,
// through every node that serves: their histories fit an order, all that was acknowledged is there.
func (l *load) verify(t *testing.T, c *cluster) {
	t.Helper()
	l.finish(t)
	c.MustServe()
	l.verifyThrough(t, c.Live())
}

func (l *load) finish(t *testing.T) {
	t.Helper()
	rig.Eventually(t, rig.Slow, "the clients have heard enough to show something", func() error {
		if ops, sets := l.History.Count(rig.Definite), l.ledger.Count(rig.Definite); ops < enough || sets < enough {
			return fmt.Errorf("%d and %d definite replies, and %d of each are wanted: the cluster hardly served", ops, sets, enough)
		}
		return nil
	})
	l.stop()
}

func (l *load) verifyThrough(t *testing.T, nodes []*rig.Node) {
	t.Helper()
	l.Addrs = nil
	for _, n := range nodes {
		l.Addrs = append(l.Addrs, n.Client())
	}
	answered, want := l.ReadAll(), len(l.History.ByKey())*len(l.Addrs)
	l.History.Verify(t)
	if answered < want {
		t.Errorf("%d of %d reads were answered", answered, want)
	}
	l.ledger.Verify(t, nodes)
}
