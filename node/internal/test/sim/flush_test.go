package sim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/frontend/memcache"
	"kai/node/internal/test/simtest"
	"kai/node/record"
)

// flushing adds two clients that send flush_all, with the watcher and the reclaimer running.
func flushing(s *Scenario) {
	s.Config.FlushTick, s.Load.Flushes = 150*time.Millisecond, 2
	s.Load.Ops = max(s.Load.Ops, 16)
}

// flushScenarios are part of TestSim.
func flushScenarios() (all []Scenario) {
	for _, s := range []Scenario{
		base("flush_all"),
		with(base("flush_all, the real store, quick restarts"), func(s *Scenario) {
			s.Config.RealStore, s.Trouble.Quick = true, true
		}),
		with(base("flush_all, skewed and jumping clocks"), func(s *Scenario) {
			s.Config.Skew, s.Trouble.Jumps = 4*time.Second, true
		}),
		with(base("flush_all, promises of partitions"), widely),
		with(base("flush_all, partitions move"), moving),
		with(base("flush_all, partitions grow and shrink"), resizing),
		with(base("flush_all, purge"), purging),
		with(base("flush_all, new members load snapshots"), loading),
	} {
		all = append(all, with(s, flushing))
	}
	return append(all, with(base("flush_all, takeovers"), flushedTakeovers))
}

// Concurrent writes must not fail because of a flush_all while the cluster is healthy.
func TestFlushFailsNoWrite(t *testing.T) {
	s := with(base("healthy"), flushing)
	s.Config.Faults, s.Trouble = Faults{}, Trouble{}
	s.Load.Ops, s.Load.Gap = 60, 4*time.Millisecond
	eachSeed(t, shareOfSeeds(30, 10), func(t *testing.T, seed uint64) error {
		out, err := s.play(t, seed)
		if err == nil && (out.Unknown+out.Denied > 0 || out.Counters["flushes"] != 4) {
			err = fmt.Errorf("%d unknown, %d denied, %d flushes", out.Unknown, out.Denied, out.Counters["flushes"])
		}
		return err
	})
}

// eraCluster is three nodes on a reliable network, without repair: what a replica misses stays missed.
func eraCluster(seed uint64, change func(*Config)) *Cluster {
	cfg := base("").Config
	cfg.Seed, cfg.Faults, cfg.FlushTick = seed, Faults{}, time.Second
	if change != nil {
		change(&cfg)
	}
	c := NewCluster(cfg)
	if cfg.ReplaceAfter > 0 {
		time.Sleep(gossipWithin) // messages are lost until then, and a request needs an exchange of the flush state
	}
	return c
}

func (c *Cluster) flushAll(i int, delay time.Duration) {
	inc := c.nodes[i].current()
	must(inc.Keys.FlushAll(inc.ctx, delay))
}

func (c *Cluster) fill(i int, prefix string, count int) []string {
	var writes ledger
	for k := range count {
		writes.put(c.nodes[i].current(), fmt.Sprint(prefix, k), 1)
	}
	if len(writes.keys) != count {
		panic("a write failed")
	}
	return writes.keys
}

// expect checks through node i that all of keys are present, or all absent.
func (c *Cluster) expect(i int, keys []string, present bool) error {
	fault := "unflushed"
	if present {
		fault = "missing"
	}
	for _, key := range keys {
		if valueSize(c.nodes[i].current(), key) >= 0 != present {
			return fmt.Errorf("%s key %s after %s", fault, key, time.Since(c.begun).Round(time.Second))
		}
	}
	return nil
}

// playDelayedFlush restarts every node while a flush is pending. The clocks are eight seconds apart, and the node that
// received the flush does not always return.
func playDelayedFlush(seed uint64) error {
	c := eraCluster(seed, nil)
	defer c.end()
	c.nodes[1].skew.Store(int64(4 * time.Second))
	c.nodes[2].skew.Store(int64(-4 * time.Second))
	began := time.Now()
	until := func(d time.Duration) { time.Sleep(d - time.Since(began)) }
	c.flushAll(0, time.Minute)
	until(10 * time.Second)
	for i := range c.nodes {
		c.crash(i)
	}
	until(20 * time.Second)
	for i := range c.nodes {
		if i > 0 || seed%2 == 0 {
			c.start(i)
		}
	}
	until(58 * time.Second)
	earlier := c.fill(1, "earlier", 5)
	notYet := c.expect(2, earlier, true)
	until(63 * time.Second)
	flushed := c.expect(2, earlier, false)
	later := c.fill(2, "later", 5)
	until(2 * time.Minute)
	return errors.Join(notYet, flushed, c.expect(1, later, true))
}

// playReplacedEra postpones a delayed flush through another node, and then cancels one with an immediate flush.
func playReplacedEra(seed uint64) error {
	c := eraCluster(seed, nil)
	defer c.end()
	keys := c.fill(2, "key", 5)
	c.flushAll(0, 10*time.Second)
	c.flushAll(1, 30*time.Second)
	time.Sleep(25 * time.Second)
	postponed := c.expect(2, keys, true)
	time.Sleep(10 * time.Second)
	flushed := c.expect(2, keys, false)
	c.flushAll(0, 10*time.Second)
	c.flushAll(1, 0)
	c.fill(2, "key", 5)
	time.Sleep(30 * time.Second)
	return errors.Join(postponed, flushed, c.expect(2, keys, true))
}

func (c *Cluster) list(i int) (keys []string, err error) {
	err = c.nodes[i].current().Keys.List(context.Background(), func(items []memcache.Item) error {
		for _, item := range items {
			keys = append(keys, string(item.Key))
		}
		return nil
	})
	slices.Sort(keys)
	return keys, err
}

// playListing lists through a replica that missed a flush, writes and deletions. The keys fill several pages, which end
// at different keys on each replica.
func playListing(seed uint64) error {
	c := eraCluster(seed, func(cfg *Config) { cfg.FlushTick = time.Hour })
	defer c.end()
	c.fill(0, "flushed", 10)
	c.crash(2)
	c.flushAll(0, 0)
	c.start(2)
	long, want := strings.Repeat("k", 240), map[string]bool{}
	for _, key := range c.fill(0, long+"a", 500) {
		want[key] = true
	}
	c.crash(2)
	for _, key := range c.fill(0, long+"A", 100) {
		want[key] = true
	}
	s, ops := c.nodes[0].current().session(), []record.Op{{Kind: record.Set, Key: []byte("expired"), Expiry: 1}}
	defer s.Close()
	for k := 0; k < 500; k += 25 {
		ops = append(ops, record.Op{Kind: record.Delete, Key: fmt.Append(nil, long+"a", k)})
		delete(want, fmt.Sprint(long+"a", k))
	}
	s.Execute(ops, make([]record.Result, len(ops)))
	c.start(2)
	c.crash(int(seed % 2))
	got, err := c.list(2)
	if err != nil || !slices.Equal(got, slices.Sorted(maps.Keys(want))) {
		return fmt.Errorf("listed %d keys instead of %d: %v", len(got), len(want), err)
	}
	c.crash(1 - int(seed%2))
	if _, err := c.list(2); err == nil {
		return errors.New("a listing succeeded without a quorum")
	}
	return nil
}

// playSealedFlush has a node that is not sealed enter an era after the others were sealed and a snapshot was taken.
func playSealedFlush(seed uint64) error {
	c := eraCluster(seed, func(cfg *Config) { cfg.Partitions, cfg.Snapshots = 1, true })
	defer c.end()
	key, late := []byte(c.fill(0, "key", 1)[0]), c.nodes[0].current()
	for _, n := range c.nodes[1:] {
		must(n.current().Replica.Seal())
	}
	if rows, err := c.nodes[1].current().upload(0); err != nil || len(rows) != 1 {
		panic(fmt.Sprintf("the snapshot has %d records: %v", len(rows), err))
	}
	late.Coordinator.EnterEra(1)
	s, result := late.session(), make([]record.Result, 1)
	defer s.Close()
	if s.Execute([]record.Op{{Kind: record.Get, Key: key}}, result); result[0].Status == record.NotFound {
		return errors.New("a flush took effect that the last snapshot lacks")
	}
	return late.Keys.LearnEra(0)
}

// playRestartInEra restarts the only survivor of the quorum that has read a key as flushed.
func playRestartInEra(seed uint64) error {
	c := eraCluster(seed, func(cfg *Config) { cfg.FlushTick = time.Hour })
	defer c.end()
	keys := c.fill(0, "key", 3)
	c.crash(2)
	c.nodes[0].current().Coordinator.EnterEra(1)
	flushed := c.expect(0, keys, false)
	c.crash(0)
	c.crash(1)
	c.start(1)
	c.start(2)
	return errors.Join(flushed, c.expect(2, keys, false))
}

var flushesAndListings = tales{
	"delayed flush_all":                 {playDelayedFlush, "keyspace.OwnClock", "unflushed key earlier"},
	"replaced flush_all":                {playReplacedEra, "keyspace.LatestFlush", "missing key key"},
	"listing":                           {playListing, "keyspace.ListQuorum", "listed 499 keys"},
	"an era is stored before it counts": {playRestartInEra, "replica.StoreEra", "unflushed key key"},
	"a seal stops a flush":              {playSealedFlush, "replica.SealEra", "a flush took effect"},
}

func TestFlushAndListingRules(t *testing.T) { flushesAndListings.check(t, check) }

func TestFlushAndListingMutants(t *testing.T) {
	flushesAndListings.catch(t)
	catch(t, "listing without agreement", "listed 600 keys", playListing, "keyspace.ListAgreed")
}

// values counts the client values on a node's disk, flushed or not.
func (i *incarnation) values() (count int) {
	for p := range i.c.first {
		must(i.Replica.Heads(ring.Partition(p), nil, func(key, head []byte, _ int) error {
			if record.Holds(key, head) > 0 {
				count++
			}
			return nil
		}))
	}
	return count
}

// The reclaimer works although a partition's first member is down, and spares keys that were written again.
func TestFlushedValuesAreReclaimed(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := eraCluster(1, nil)
		defer c.end()
		c.fill(0, "key", 300)
		c.crash(0)
		time.Sleep(time.Second) // until no write is forwarded to it
		c.flushAll(1, 0)
		again := c.fill(1, "key", 7)
		time.Sleep(30 * time.Second)
		for _, n := range c.nodes[1:] {
			if got := n.current().values(); got != len(again) {
				t.Errorf("node %d holds %d values, want %d", n.index, got, len(again))
			}
		}
		if err := c.expect(2, again, true); err != nil {
			t.Error(err)
		}
	})
}

// The only survivor of a partition missed the flush, and holds the flushed values. Nodes that hold nothing know of it.
func TestFlushSurvivesRecovery(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := eraCluster(1, func(cfg *Config) {
			*cfg = replaceable(1)
			cfg.Nodes, cfg.Founders, cfg.FlushTick = 4, 3, 100*time.Millisecond
		})
		defer c.end()
		c.join(3)
		time.Sleep(time.Second)
		members := c.nodes[0].current().Table.Configuration(0).Members
		outsider := slices.IndexFunc(c.nodes, func(n *node) bool { return !slices.Contains(members, n.id) })
		survivor := c.index[members[2]]
		keys := c.fill(outsider, "key", 10)
		time.Sleep(50 * time.Millisecond)
		c.crash(survivor)
		c.flushAll(outsider, 0)
		c.crash(c.index[members[0]])
		c.crash(c.index[members[1]])
		c.start(survivor)
		if inc := c.nodes[survivor].current(); inc.Replica.Era() != 0 || inc.values() != len(keys) {
			t.Fatalf("the survivor is in era %d with %d values", inc.Replica.Era(), inc.values())
		}
		time.Sleep(2 * c.ReplaceAfter)
		c.recover(t, survivor)
		if err := c.expect(survivor, keys, false); err != nil {
			t.Error(err)
		}
		keys = c.fill(survivor, "key", 10) // the recovered register is behind
		c.flushAll(outsider, 0)
		if err := c.expect(survivor, keys, false); err != nil {
			t.Error(err)
		}
	})
}

// The uploader of a snapshot has missed the flush, and nothing is reclaimed yet.
func TestSnapshotOmitsFlushedValues(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := eraCluster(1, func(cfg *Config) { cfg.Partitions, cfg.FlushTick, cfg.Snapshots = 1, time.Hour, true })
		defer c.end()
		c.fill(0, "flushed", 10)
		time.Sleep(time.Second)
		c.crash(2)
		c.flushAll(0, 0)
		c.fill(0, "kept", 3)
		c.start(2)
		rows, err := c.nodes[2].current().upload(0)
		rows = slices.DeleteFunc(rows, func(row item) bool { return record.Internal(row.key) })
		if err != nil || len(rows) != 3 {
			t.Errorf("the snapshot has %d client records, want 3: %v", len(rows), err)
		}
	})
}
