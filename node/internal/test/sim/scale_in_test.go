package sim

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/cluster/topology"
	"kai/node/internal/lifecycle/drain"
	"kai/node/record"
)

// scaleIn terminates three of six nodes. Throttled transfers would take far longer than the drain timeout. The other
// three must then serve every acknowledged write.
type scaleIn struct {
	hook bool
	// throttleSender and throttleReceiver keep the pacer on one side.
	throttleSender, throttleReceiver bool
}

func (s scaleIn) play(seed uint64) error {
	cfg := stoppingConfig(seed, 6)
	cfg.Partitions, cfg.transferRate = 32, 256 // a partition holds about 1 kB
	cfg.Timeout, cfg.Tick, cfg.Faults = 5*time.Second, 100*time.Millisecond, Faults{Duplicate: 3}
	var heldUntil time.Time
	if s.hook {
		heldUntil = today.Add(3 * time.Minute)
	}
	adjust(&cfg, func(_ *incarnation, o *drain.Options) {
		o.Timeout, o.Timing.Tick = 6*time.Second, 10*o.Timing.Tick
		o.Timing.Settle = time.Second
		o.Cloud = terminating{heldUntil}
	})
	adjust(&cfg, func(inc *incarnation, o *topology.Options) {
		if unthrottled := o.Unthrottled; s.throttleSender {
			o.Unthrottled = func(ring.Partition) bool { return false }
			o.Tune = func(m *placement.Options) { inc.tuneMover(m); m.Unthrottled = unthrottled }
		}
		if s.throttleReceiver {
			o.Tune = func(m *placement.Options) {
				inc.tuneMover(m)
				m.Unthrottled = func(ring.Partition) bool { return false }
			}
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

var scaleIns = tales{
	"lifecycle hook": {play: scaleIn{hook: true}.play},
	"hard deadline":  {scaleIn{}.play, "drain.Urgent", writeLost},
	// The pacers stand for a network that is the limit.
	"slow network": {scaleIn{hook: true, throttleSender: true, throttleReceiver: true}.play, "drain.Hold", writeLost},
}

func TestScaleInKeepsQuorums(t *testing.T) { scaleIns.check(t, check) }

func TestScaleInMutants(t *testing.T) {
	scaleIns.catch(t)
	catch(t, "throttled sender", writeLost, scaleIn{throttleSender: true}.play)
	catch(t, "throttled receiver", writeLost, scaleIn{throttleReceiver: true}.play)
	catch(t, "any order", writeLost, scaleIn{}.play, "placement.Critical")
}

// terminating is a cloud that has announced a termination without a deadline.
type terminating struct{ heldUntil time.Time }

func (t terminating) Notice() (by, heldUntil time.Time, noticed bool) { return by, t.heldUntil, true }
