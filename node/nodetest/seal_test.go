package nodetest

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/console"
	"kai/node/internal/lifecycle/seal"
)

// playSeal seals two of three nodes; the third was away and stays open. After the snapshot is recorded as the seal,
// one sealed node restarts and the other is asked to reopen. No later write may be acknowledged through any node.
func playSeal(seed uint64, without seal.Rule) error {
	var bucket finals
	var writes ledger
	var ended atomic.Bool
	cfg := stoppingConfig(seed, 3)
	cfg.hooks = &hooks{seal: func(_ *incarnation, o *seal.Options, c *seal.Cluster) {
		o.Without, c.Ended = without, func(context.Context) (bool, error) { return ended.Load(), nil }
	}}
	c := NewCluster(cfg)
	defer c.end()
	for _, n := range c.nodes {
		go writes.write(n.current())
	}
	request := func(i int, state console.SealState) error {
		_, err := c.nodes[i].current().seal.Seal(context.Background(), c.founding.ClusterID, state)
		return err
	}
	for _, state := range []console.SealState{console.SealQuiet, console.SealSet} {
		time.Sleep(cfg.Timeout)
		must(request(0, state))
		must(request(1, state))
	}
	time.Sleep(cfg.Timeout)
	must(bucket.take(context.Background(), c.nodes[0].current(), "sealed", func(int) time.Duration { return 0 }))
	ended.Store(true)

	c.crash(0)
	c.start(0)
	go writes.write(c.nodes[0].current())
	_ = request(1, console.SealOpen) // judged by its effect
	time.Sleep(2 * time.Second)
	return writes.check(bucket.has)
}

func TestSealedSnapshotHoldsEveryWrite(t *testing.T) {
	for name, without := range map[string]seal.Rule{
		"intact":                0,
		"forgotten seal mutant": seal.RuleRestore,
		"open replica mutant":   seal.RuleReplica,
		"late undo mutant":      seal.RuleAskBucket,
	} {
		checkRule(t, name, without != 0, func(seed uint64) error { return playSeal(seed, without) })
	}
}
