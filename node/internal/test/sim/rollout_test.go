package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/lifecycle/drain"
	"kai/node/record"
)

// rollout is a cluster with slow transfers, and a group that starts and stops its nodes.
type rollout struct {
	*Cluster
	writes ledger
}

// newRollout starts the founders, writes keys and adjusts the configuration with tune, which may be nil.
func newRollout(seed uint64, founders int, tune func(*Config)) *rollout {
	r, cfg := &rollout{}, stoppingConfig(seed, 8)
	cfg.Founders, cfg.transferRate = founders, 32<<10
	cfg.Timeout = 2 * time.Second // a page waits for its sender's pacer
	adjust(&cfg, func(_ *incarnation, o *drain.Options) {
		stoppingTiming(o)
		o.ShutdownDelay = 0
	})
	adjust(&cfg, func(_ *incarnation, o *drain.Disk) { o.Limit = time.Second })
	if tune != nil {
		tune(&cfg)
	}
	r.Cluster = NewCluster(cfg)
	time.Sleep(gossipWithin)
	for k := range 64 {
		r.writes.put(r.nodes[0].current(), fmt.Sprint("key", k), 100)
	}
	return r
}

func (r *rollout) hang(i int) { r.nodes[i].hangs.Store(true) }

// end also waits for the writes of hung disks.
func (r *rollout) end() {
	r.Cluster.end()
	time.Sleep(2 * time.Hour)
}

// terminate sends SIGTERM and waits for the exit.
func (r *rollout) terminate(i int) drain.Result {
	inc := r.nodes[i].current()
	result := inc.Drain.Stop(inc.ctx, nil)
	membership{inc}.announce(func(w *word) { w.left = inc.life })
	r.crash(i)
	return result
}

// ready waits until a node is ready, as a group does that polls /readyz.
func (r *rollout) ready(i int, within time.Duration) error {
	var ready bool
	var reasons []string
	if !r.until(within, func() bool { ready, reasons = r.nodes[i].current().Lifecycle.Ready(); return ready }) {
		return fmt.Errorf("node %d is not ready: %q", i, reasons)
	}
	return nil
}

func (r *rollout) until(within time.Duration, done func() bool) bool {
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	for !done() {
		if !beat.Sleep(ctx, 5*time.Millisecond) {
			return false
		}
	}
	return true
}

// held counts the partitions of which a node is a member, by the newest configurations.
func (r *rollout) held(i int) (count int) {
	for _, c := range r.newestOf() {
		if slices.Contains(c.Members, nodeID(i)) {
			count++
		}
	}
	return count
}

// serves checks that a node reads every acknowledged write.
func (r *rollout) serves(i int) error {
	time.Sleep(time.Second)
	session := r.nodes[i].current().session()
	defer session.Close()
	r.writes.mu.Lock()
	acknowledged := ledger{keys: slices.Clone(r.writes.keys)} // clients go on writing
	r.writes.mu.Unlock()
	return acknowledged.check(func(key string) bool {
		var result [1]record.Result
		for range 5 {
			session.Execute([]record.Op{{Kind: record.Get, Key: []byte(key)}}, result[:])
			if result[0].Status == record.Found {
				return true
			}
		}
		return false
	})
}

// The group terminates before it launches. Clients write throughout, and the last old node has a power failure as soon
// as the second replacement is ready.
func playGatedRollout(seed uint64) error {
	r := newRollout(seed, 3, nil)
	defer r.end()
	go r.writes.write(r.nodes[2].current())
	for i := range 2 {
		r.terminate(i)
		time.Sleep(time.Duration(seed%3) * gossipWithin) // from before gossip knows it to after it has forgotten
		r.join(3 + i)
		if err := r.ready(3+i, settleWithin); err != nil {
			return err
		}
	}
	r.crash(2)
	return r.serves(3)
}

// The group launches the replacement while the old node still serves out its shutdown delay.
func playEarlyReplacement(seed uint64) error {
	r := newRollout(seed, 3, func(c *Config) {
		adjust(c, func(_ *incarnation, o *drain.Options) {
			o.Timeout, o.ShutdownDelay = 0, 2*time.Second // gossip never shows a drain
		})
	})
	defer r.end()
	var stopping sync.WaitGroup
	defer stopping.Wait()
	stopping.Go(func() { r.terminate(0) })
	r.join(3)
	if err := r.ready(3, settleWithin); err != nil {
		return err
	}
	r.crash(1)
	stopping.Wait()
	return r.serves(3)
}

// The initial members are healthy, but the partitions have moved, and a later member is down.
func playJoinAfterMoves(seed uint64) error {
	r := newRollout(seed, 3, func(c *Config) { c.Partitions = 32 })
	defer r.end()
	r.join(3)
	if !r.until(settleWithin, func() bool { return r.held(3) > 0 }) {
		return errors.New("nothing moves")
	}
	r.crash(3)
	r.join(4)
	if r.ready(4, 5*time.Second) == nil {
		return errors.New("the new node is ready although a member is down")
	}
	return nil
}

// A crashed member may return, so it keeps its place. The rollout waits for either outcome.
func playCrashedMember(seed uint64) error {
	const replaceAfter = 10 * time.Second
	r := newRollout(seed, 3, func(c *Config) { c.ReplaceAfter = replaceAfter })
	defer r.end()
	r.crash(0)
	r.join(3)
	if r.ready(3, replaceAfter-time.Second) == nil || r.held(0) == 0 {
		return fmt.Errorf("the new node is ready, or the crashed one was replaced early: it holds %d", r.held(0))
	}
	if seed%2 == 0 {
		r.start(0)
	}
	if err := r.ready(3, settleWithin); err != nil {
		return err
	}
	r.crash(1)
	return r.serves(3)
}

// Two of five replicas have left, and the group launches one node at a time.
func playTooFewNodes(seed uint64) error {
	r := newRollout(seed, 5, func(c *Config) {
		c.Quorum, c.ReplaceAfter = ring.Quorum{N: 5, R: 3, W: 3}, time.Second
	})
	defer r.end()
	r.crash(3)
	r.crash(4)
	r.join(5)
	if err := r.ready(5, settleWithin); err != nil {
		return err
	}
	r.crash(0)
	return r.serves(5)
}

// A cluster that began with one node loses nothing with it, once three nodes are ready.
func playGrowthFromOne(seed uint64) error {
	r := newRollout(seed, 1, nil)
	defer r.end()
	go r.writes.write(r.nodes[0].current())
	r.join(1)
	if seed%2 == 0 {
		if err := r.ready(1, settleWithin); err != nil { // a pair is as many replicas as there can be
			return err
		}
	}
	r.join(2)
	if err := errors.Join(r.ready(0, time.Second), r.ready(1, settleWithin), r.ready(2, settleWithin)); err != nil {
		return err
	}
	r.crash(0)
	return r.serves(1)
}

func playJoinOfAHealthyCluster(seed uint64) error {
	r := newRollout(seed, 3, func(c *Config) { c.transferRate = 16 })
	defer r.end()
	r.join(3)
	if err := r.ready(3, settleWithin); err != nil {
		return err
	}
	if held := r.held(3); held > 0 {
		return fmt.Errorf("it was ready only with %d partitions", held)
	}
	return nil
}

// Restarts without a handover move nothing, and a member is ready although another one is down.
func TestRollingRestartMovesNothing(t *testing.T) {
	for _, nodes := range []int{3, 5} {
		check(t, fmt.Sprint(nodes, " nodes"), func(seed uint64) error {
			r := newRollout(seed, nodes, func(c *Config) {
				c.awaitsQuorums = true
				if nodes > 3 {
					adjust(c, func(_ *incarnation, o *drain.Options) { o.Timeout = 0 })
				}
			})
			defer r.end()
			time.Sleep(5 * time.Second)
			before := r.newestOf()
			for i := range nodes {
				r.terminate(i)
				time.Sleep(3 * time.Second)
				if i == nodes-1 {
					r.crash(0)
				}
				r.start(i)
				if err := r.ready(i, 5*time.Second); err != nil {
					return err
				}
				time.Sleep(time.Second)
			}
			if after := r.newestOf(); !slices.EqualFunc(before, after, ring.Configuration.Equal) {
				return fmt.Errorf("partitions moved from %v to %v", before, after)
			}
			return r.serves(1)
		})
	}
}

// A member is down, a spare runs, and a group that ignores readiness terminates a second member.
func stopTheLastQuorum(lose func(*rollout)) story {
	return func(seed uint64) error {
		r := newRollout(seed, 3, nil)
		defer r.end()
		go r.writes.write(r.nodes[2].current())
		lose(r)
		r.join(3)
		if !r.until(settleWithin, r.nodes[3].current().Topology.HasSlot) {
			return errors.New("the spare has no slot")
		}
		time.Sleep(gossipWithin)
		if result := r.terminate(1); result.Err != nil {
			return fmt.Errorf("the stop has failed: %w", result.Err)
		}
		return r.serves(3)
	}
}

func playHungDisk(seed uint64) error {
	const replaceAfter = 5 * time.Second
	r := newRollout(seed, 3, func(c *Config) { c.ReplaceAfter = replaceAfter })
	defer r.end()
	sick := int(seed % 2) // node 0 is the planner
	go r.writes.write(r.nodes[2].current())
	r.hang(sick)
	time.Sleep(2 * time.Second)
	r.join(3)
	if err := r.ready(3, replaceAfter+settleWithin); err != nil {
		return err
	}
	if held := r.held(sick); held > 0 {
		return fmt.Errorf("the spare is ready, but the hung disk holds %d partitions", held)
	}
	r.crash(2)
	return r.serves(3)
}

func rollouts() tales {
	const notReady, noBucket = "is not ready", "the stop has failed: no bucket is configured"
	hang := func(r *rollout) {
		r.hang(0)
		time.Sleep(2 * time.Second)
	}
	return tales{
		"gated by readiness":                              {playGatedRollout, "topology.Supply", writeLost},
		"the replacement of a stopping node is not ready": {playEarlyReplacement, "drain.Survey", writeLost},
		"a new node learns the placement first": {
			playJoinAfterMoves, "topology.Supply", "ready although a member is down",
		},
		"waits for a crashed member":          {playCrashedMember, "topology.Supply", "the new node is ready"},
		"continues with too few nodes":        {playTooFewNodes, "placement.Replace", notReady},
		"later nodes are ready with replicas": {playGrowthFromOne, "topology.Supply", writeLost},
		"ready at once in a healthy cluster":  {play: playJoinOfAHealthyCluster},
		"a hung disk is replaced":             {playHungDisk, "drain.Hung", notReady},

		"last quorum, crashed": {stopTheLastQuorum(func(r *rollout) { r.crash(0) }), "drain.Rescue", noBucket},
		"last quorum, left":    {stopTheLastQuorum(func(r *rollout) { r.terminate(0) }), "drain.Rescue", noBucket},
		"last quorum, hung":    {stopTheLastQuorum(hang), "drain.Rescue", noBucket},
	}
}

func TestRollout(t *testing.T) { rollouts().check(t, check) }

func TestRolloutMutants(t *testing.T) {
	rollouts().catch(t)
	catch(t, "awaits ReplaceAfter", "is not ready", playGatedRollout, "placement.Replace")
}
