package sim

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"gocloud.dev/blob/memblob"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/test/simtest"
	"kai/node/record"
)

// These scenarios keep a flush from some nodes for a long time. It must take effect on time or never, and must leave
// later writes alone.

// registerMembers returns the nodes that hold the flush register, its coordinator first, and the other nodes.
func (c *Cluster) registerMembers() (members, others []int) {
	p := ring.PartitionOf(ring.Hash(record.CutoffKey()), c.Partitions)
	for _, id := range c.nodes[0].current().Table.Configuration(p).Members {
		members = append(members, c.index[id])
	}
	for i := range c.nodes {
		if !slices.Contains(members, i) {
			others = append(others, i)
		}
	}
	return members, others
}

// separate cuts or restores the links between some nodes and all the others.
func (c *Cluster) separate(some []int, on bool) {
	for _, i := range some {
		for other := range c.nodes {
			if !slices.Contains(some, other) {
				c.net.setCut(i, other, on)
				c.net.setCut(other, i, on)
			}
		}
	}
}

// keysWithout returns count keys whose partitions have a quorum without the given nodes.
func (c *Cluster) keysWithout(prefix string, count int, absent []int) (keys []string) {
	for k := 0; len(keys) < count; k++ {
		key := fmt.Sprint(prefix, k)
		conf := c.first[ring.PartitionOf(ring.Hash([]byte(key)), c.Partitions)]
		isAbsent := func(id ring.NodeID) bool { return slices.Contains(absent, c.index[id]) }
		if len(slices.DeleteFunc(slices.Clone(conf.Members), isAbsent)) >= c.Quorum.W {
			keys = append(keys, key)
		}
	}
	return keys
}

func (c *Cluster) store(i int, keys []string) []string {
	var writes ledger
	for _, key := range keys {
		for stored := len(writes.keys); len(writes.keys) == stored; {
			writes.put(c.nodes[i].current(), key, 1)
		}
	}
	return keys
}

// interruptFlush sends flush_all to a node and calls fault after so many messages. It reports whether the command was
// still running then.
func (c *Cluster) interruptFlush(i int, delay time.Duration, messages int, fault func()) bool {
	inc, done := c.nodes[i].current(), make(chan struct{})
	limit := c.net.messages() + messages
	go func() {
		defer close(done)
		_ = inc.Keys.FlushAll(inc.ctx, delay) // the outcome is unknown to its client
	}()
	for c.net.messages() < limit {
		select {
		case <-done:
			return false
		case <-time.After(20 * time.Microsecond):
		}
	}
	fault()
	return true
}

// atEveryMessage plays a scenario with a fault after more and more messages, until the fault comes too late. Seeds
// that follow each other cover the messages that a step skips.
func atEveryMessage(seed uint64, step int, play func(messages int) (interrupted bool, err error)) error {
	for messages := int(seed) % step; ; messages += step {
		if interrupted, err := play(messages); err != nil {
			return fmt.Errorf("fault after %d messages: %w", messages, err)
		} else if !interrupted {
			return nil
		}
	}
}

// playDyingFlusher has the register's coordinator lose power during a flush_all, and return a minute later.
func playDyingFlusher(seed uint64, delay time.Duration) error {
	return atEveryMessage(seed, 3, func(messages int) (bool, error) {
		c := eraCluster(seed, nil)
		defer c.end()
		members, _ := c.registerMembers()
		victim, other := members[0], members[1]
		old := c.fill(other, "old", 3)
		time.Sleep(1500 * time.Millisecond)
		if !c.interruptFlush(victim, delay, messages, func() { c.separate([]int{victim}, true) }) {
			return false, nil
		}
		time.Sleep(50 * time.Millisecond) // its own replica stores what the others never get
		c.crash(victim)
		c.separate([]int{victim}, false)
		time.Sleep(15 * time.Second)
		kept := valueSize(c.nodes[other].current(), old[0]) >= 0
		later := c.store(other, c.keysWithout("later", 3, nil))
		time.Sleep(20 * time.Second)
		c.start(victim)
		time.Sleep(15 * time.Second)
		return true, errors.Join(c.expect(victim, later, true), c.expect(other, old, kept))
	})
}

func fiveNodes(cfg *Config) { cfg.Nodes, cfg.Partitions = 5, 8 }

// playIsolatedFlusher cuts off a quorum of the register during a flush_all. The others may not learn of the flush until
// the network heals.
func playIsolatedFlusher(seed uint64) error {
	return atEveryMessage(seed, 6, func(messages int) (bool, error) {
		c := eraCluster(seed, fiveNodes)
		defer c.end()
		members, others := c.registerMembers()
		time.Sleep(1500 * time.Millisecond)
		if !c.interruptFlush(members[0], 0, messages, func() { c.separate(members[:2], true) }) {
			return false, nil
		}
		time.Sleep(30 * time.Second)
		later := c.store(others[0], c.keysWithout("later", 3, members[:2]))
		c.separate(members[:2], false)
		time.Sleep(10 * time.Second)
		return true, c.expect(members[0], later, true)
	})
}

// playFlushWithoutRegister has a delayed flush fall due while the register and other partitions have no quorum.
func playFlushWithoutRegister(seed uint64) error {
	c := eraCluster(seed, fiveNodes)
	defer c.end()
	members, others := c.registerMembers()
	down, up := members[:2], others[0]
	available, all := c.store(up, c.keysWithout("available", 5, down)), c.fill(up, "old", 40)
	c.flushAll(down[0], 10*time.Second)
	for _, i := range down {
		c.crash(i)
	}
	time.Sleep(9 * time.Second)
	notYet := c.expect(up, available, true)
	time.Sleep(1100 * time.Millisecond)
	flushed := c.expect(up, available, false)
	later := c.store(up, c.keysWithout("later", 5, down))
	time.Sleep(time.Minute)
	c.separate(down, true) // they serve their own partitions before they hear from a node that has run the flush
	for _, i := range down {
		c.start(i)
	}
	returned := c.expect(down[0], slices.DeleteFunc(all, func(key string) bool {
		conf := c.first[ring.PartitionOf(ring.Hash([]byte(key)), c.Partitions)]
		return !conf.Has(nodeID(down[0])) || !conf.Has(nodeID(down[1]))
	}), false)
	c.separate(down, false)
	time.Sleep(10 * time.Second)
	return errors.Join(notYet, flushed, returned, c.expect(down[1], later, true))
}

// playFlushDueWhileDown starts all nodes just after a flush fell due. One of them has never heard of it.
func playFlushDueWhileDown(seed uint64) error {
	c := eraCluster(seed, nil)
	defer c.end()
	old := c.fill(0, "old", 5)
	c.crash(2)
	time.Sleep(time.Second)
	c.flushAll(0, 10*time.Second)
	c.crash(0)
	c.crash(1)
	time.Sleep(11 * time.Second)
	c.start(1)
	c.start(2)
	first := 1 + int(seed%2)
	gone := c.expect(first, old, false)
	later := c.store(first, c.keysWithout("later", 5, nil))
	time.Sleep(30 * time.Second)
	return errors.Join(gone, c.expect(first, later, true))
}

// playMissedCancellation has a node return after the due time of a flush that was postponed while it was down.
func playMissedCancellation(seed uint64) error {
	c := eraCluster(seed, nil)
	defer c.end()
	keys := c.fill(0, "key", 5)
	c.flushAll(2, 10*time.Second)
	c.crash(2)
	time.Sleep(time.Second)
	c.flushAll(0, time.Hour)
	time.Sleep(20 * time.Second)
	c.separate([]int{2}, true)
	c.start(2)
	time.Sleep(10 * time.Second)
	c.separate([]int{2}, false)
	time.Sleep(5 * time.Second)
	return c.expect(2, keys, true)
}

// missedFlush returns three nodes of which the survivor has missed a flush_all, and the other two are lost.
// If bucket is not nil, it has a snapshot from after the flush.
func missedFlush(
	seed uint64, delay time.Duration, bucket *backup.Bucket,
) (c *Cluster, old []string, known record.Cutoff) {
	c = eraCluster(seed, func(cfg *Config) {
		*cfg = replaceable(1)
		cfg.Seed, cfg.Nodes, cfg.FlushTick = seed, 3, time.Second
		if bucket != nil {
			useBucket(cfg, bucket)
		}
	})
	old = c.fill(0, "old", 5)
	time.Sleep(time.Second)
	c.crash(survivor)
	time.Sleep(time.Second)
	c.flushAll(0, delay)
	known = record.Cutoff{Era: c.nodes[0].current().Keys.Era(), Sequence: 1}
	if inc := c.nodes[0].current(); bucket != nil {
		must(inc.Archiver.Final(inc.ctx, "flushed", atOnce))
	}
	c.crash(0)
	c.crash(1)
	c.start(survivor)
	time.Sleep(c.ReplaceAfter + time.Second)
	return c, old, known
}

const survivor = 2

func (c *Cluster) recoverOnSurvivor() {
	inc := c.nodes[survivor].current()
	r, err := inc.Topology.Recover(inc.ctx)
	if must(err); len(r.Partitions) != 1 || !r.Partitions[0].Recovered {
		panic(fmt.Sprintf("not recovered: %+v", r))
	}
}

// playRecoveryWithBucket recovers on a node that has missed a flush which the bucket knows.
func playRecoveryWithBucket(seed uint64) error {
	c, old, known := missedFlush(seed, 0, &backup.Bucket{Bucket: memblob.OpenBucket(nil)})
	defer c.end()
	c.recoverOnSurvivor()
	gone := c.expect(survivor, old, false)
	later := c.store(survivor, c.keysWithout("later", 5, nil))
	time.Sleep(5 * time.Second)
	s, result := c.nodes[survivor].current().session(), make([]record.Result, 1)
	defer s.Close()
	s.Execute([]record.Op{{Kind: record.Get, Key: record.CutoffKey()}}, result)
	if got := record.ParseCutoff(result[0].Value); got.Era != known.Era {
		return fmt.Errorf("the register, from which the log takes its era, says %+v; want era %d", got, known.Era)
	}
	return errors.Join(gone, c.expect(survivor, later, true))
}

// playReturnAfterRecovery starts the lost nodes again, which alone know of a flush. A delayed one falls due after the
// recovery, and they run it before they hear of that.
func playReturnAfterRecovery(seed uint64, delay time.Duration) error {
	c, old, _ := missedFlush(seed, delay, nil)
	defer c.end()
	c.recoverOnSurvivor()
	later := c.store(survivor, c.keysWithout("later", 5, nil))
	time.Sleep(delay)
	c.separate([]int{survivor}, true)
	c.start(0)
	c.start(1)
	time.Sleep(3 * time.Second)
	c.separate([]int{survivor}, false)
	time.Sleep(20 * time.Second)
	c.crash(survivor)
	c.start(survivor)
	time.Sleep(5 * time.Second)
	all := slices.Concat(old, later)
	if err := errors.Join(c.expect(survivor, all, true), c.expect(0, all, true)); err != nil {
		return err
	}
	c.flushAll(1, 0)
	return errors.Join(c.expect(survivor, all, false), c.expect(0, all, false))
}

func lateFlushes() tales {
	dying := func(delay time.Duration) story {
		return func(seed uint64) error { return playDyingFlusher(seed, delay) }
	}
	returning := func(delay time.Duration) story {
		return func(seed uint64) error { return playReturnAfterRecovery(seed, delay) }
	}
	return tales{
		"dying flusher":          {dying(0), "keyspace.Announce", "missing key later"},
		"dying flusher, delayed": {dying(5 * time.Second), "keyspace.Announce", "missing key later"},
		"isolated flusher":       {playIsolatedFlusher, "keyspace.TimedEra", "missing key later"},
		"register unavailable":   {playFlushWithoutRegister, "keyspace.EveryPartition", "unflushed key available"},
		"due while down":         {playFlushDueWhileDown, "keyspace.ConfirmState", "unflushed key old"},
		"missed cancellation":    {playMissedCancellation, "keyspace.LatestFlush", "missing key key"},
		"recovery with a bucket": {playRecoveryWithBucket, "keyspace.BucketEra", "from which the log takes its era"},
		"lost nodes return":      {returning(0), "keyspace.EraLimit", "missing key old"},
		"lost nodes return, due": {returning(time.Minute), "keyspace.EraLimit", "missing key old"},
	}
}

func TestLateFlush(t *testing.T)        { lateFlushes().check(t, check) }
func TestLateFlushMutants(t *testing.T) { lateFlushes().catch(t) }

// A flush that was stored below cluster version 3 has no era. It runs on time, also without the register.
func TestDelayedFlushOfAnEarlyVersion(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := eraCluster(1, fiveNodes)
		defer c.end()
		members, others := c.registerMembers()
		keys := c.store(0, c.keysWithout("key", 5, members[:2]))
		pending := record.Cutoff{Delay: 20 * time.Second, Due: c.nodes[0].wall().Add(20 * time.Second)}
		c.set(t, 0, string(record.CutoffKey()), string(pending.Encode()))
		time.Sleep(10 * time.Second)
		c.crash(members[0])
		c.crash(members[1])
		notYet := c.expect(others[0], keys, true)
		time.Sleep(13 * time.Second)
		if err := errors.Join(notYet, c.expect(others[0], keys, false)); err != nil {
			t.Error(err)
		}
	})
}

// Each flush takes one era. A burst must not push the eras, and with them the bound of a late flush, far ahead.
func TestBurstOfFlushesStaysNearTheClock(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := eraCluster(1, nil)
		defer c.end()
		for range 200 {
			keys := c.fill(1, "key", 1)
			c.flushAll(0, 0)
			if err := c.expect(2, keys, false); err != nil {
				t.Fatal(err)
			}
		}
		if era, limit := c.nodes[0].current().Keys.Era(), c.nodes[0].wall().Add(30*time.Second); era > record.EraAfter(limit) {
			t.Errorf("the era is %v beyond the limit", time.Duration(era-record.EraAfter(limit))*record.EraUnit)
		}
	})
}

// The node that receives a flush_all may have any clock.
func TestFlushThroughAWrongClock(t *testing.T) {
	for _, skew := range []time.Duration{-time.Hour, time.Hour} {
		simtest.Run(t, 1, func(t *testing.T) {
			c := eraCluster(1, nil)
			defer c.end()
			members, _ := c.registerMembers()
			c.nodes[members[2]].skew.Store(int64(skew))
			for range 2 {
				keys := c.store(members[0], c.keysWithout("key", 5, nil))
				c.flushAll(members[2], 0)
				if err := c.expect(members[1], keys, false); err != nil {
					t.Errorf("skew %v: %v", skew, err)
				}
			}
		})
	}
}

// An earlier recovery has missed a flush at cluster version 2, and the bucket still has that flush.
func TestRecoveryIgnoresAStaleCountedEra(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := eraCluster(1, func(cfg *Config) {
			*cfg = replaceable(1)
			cfg.Nodes, cfg.FlushTick = 3, time.Second
		})
		defer c.end()
		time.Sleep(time.Second)
		c.crash(0)
		c.crash(1)
		time.Sleep(c.ReplaceAfter + time.Second)
		c.recoverOnSurvivor()
		keys := c.fill(survivor, "key", 5)
		must(c.nodes[survivor].current().Keys.SettleEra(record.Cutoff{Era: 1}))
		if err := c.expect(survivor, keys, true); err != nil {
			t.Error(err)
		}
	})
}
