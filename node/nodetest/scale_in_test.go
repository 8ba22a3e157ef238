package nodetest

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"kai/node/internal/data/topology"
	"kai/node/internal/lifecycle/drain"
	"kai/node/placement"
	"kai/node/record"
)

// scaleIn terminates three of six nodes. Throttled transfers would take far longer than the drain timeout. The other
// three must then serve every acknowledged write.
type scaleIn struct {
	hook    bool
	without drain.Rule
	order   placement.Rule
	// throttleSender and throttleReceiver keep the pacer on one side.
	throttleSender, throttleReceiver bool
}

func (s scaleIn) play(seed uint64) error {
	cfg := stoppingConfig(seed, 6)
	cfg.Partitions, cfg.transferRate, cfg.WithoutMoving = 32, 256, s.order // a partition holds about 1 kB
	cfg.Timeout, cfg.Tick, cfg.Faults = 5*time.Second, 100*time.Millisecond, Faults{Duplicate: 3}
	var heldUntil time.Time
	if s.hook {
		heldUntil = today.Add(3 * time.Minute)
	}
	adjust(&cfg, func(_ *incarnation, o *drain.Options) {
		o.Timeout, o.Without, o.Timing.Tick = 6*time.Second, s.without, 10*o.Timing.Tick
		o.Timing.Settle = time.Second
		o.Notice = func() (time.Time, time.Time, bool) { return time.Time{}, heldUntil, true }
	})
	adjust(&cfg, func(inc *incarnation, o *topology.Options) {
		if unthrottled := o.Unthrottled; s.throttleSender {
			o.Unthrottled = nil
			o.Tune = func(m *placement.Options) { inc.tuneMover(m); m.Unthrottled = unthrottled }
		}
		if s.throttleReceiver {
			o.Tune = func(m *placement.Options) { inc.tuneMover(m); m.Unthrottled = nil }
		}
	})
	c := NewCluster(cfg)
	defer c.end()
	var writes ledger
	for k := range 200 {
		writes.put(c.nodes[0].current(), fmt.Sprint("key", k), 100)
	}
	var stops sync.WaitGroup
	for _, n := range c.nodes[3:] {
		stops.Go(func() {
			n.current().Drain.Stop(n.current().ctx, nil)
			c.crash(n.index)
		})
	}
	stops.Wait()
	time.Sleep(time.Second)
	session := c.nodes[0].current().session()
	defer session.Close()
	return writes.check(func(key string) bool {
		var result [1]record.Result
		session.Execute([]record.Op{{Kind: record.Get, Key: []byte(key)}}, result[:])
		return result[0].Status == record.Found
	})
}

func TestScaleInKeepsQuorums(t *testing.T) {
	checkRule(t, "lifecycle hook", false, scaleIn{hook: true}.play)
	checkRule(t, "hard deadline", false, scaleIn{}.play)
	slow := scaleIn{hook: true, throttleSender: true, throttleReceiver: true} // as if the network were the limit
	checkRule(t, "slow network", false, slow.play)
	slow.without = drain.RuleHold
	checkRule(t, "hook released mutant", true, slow.play)
	checkRule(t, "throttled mutant", true, scaleIn{without: drain.RuleUrgent}.play)
	checkRule(t, "throttled sender mutant", true, scaleIn{throttleSender: true}.play)
	checkRule(t, "throttled receiver mutant", true, scaleIn{throttleReceiver: true}.play)
	checkRule(t, "any order mutant", true, scaleIn{order: placement.RuleCritical}.play)
}
