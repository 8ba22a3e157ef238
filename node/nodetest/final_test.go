package nodetest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"gocloud.dev/blob/memblob"

	"kai/backup"
	"kai/node/internal/data/cluster"
	"kai/node/internal/lifecycle/drain"
	"kai/node/internal/member"
	"kai/node/internal/mutant"
	"kai/node/record"
	"kai/node/repair"
	"kai/node/ring"
)

// ledger records the keys whose write was acknowledged. Each key is written once.
type ledger struct {
	mu   sync.Mutex
	keys []string
}

// put writes one key through a node.
func (l *ledger) put(inc *incarnation, key string, size int) {
	s := inc.session()
	defer s.Close()
	var result [1]record.Result
	s.Execute([]record.Op{{Kind: record.Set, Key: []byte(key), Value: make([]byte, size)}}, result[:])
	if result[0].Status == record.Stored && inc.alive() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.keys = append(l.keys, key)
	}
}

// write writes through a node until it exits.
func (l *ledger) write(inc *incarnation) {
	for k := 0; cluster.Sleep(inc.ctx, 20*time.Millisecond+time.Duration(inc.index)); k++ {
		go l.put(inc, fmt.Sprintf("key-%d-%d-%d", inc.index, inc.life, k), 1)
	}
}

// check returns an error unless has is true for every acknowledged key.
func (l *ledger) check(has func(key string) bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.keys) == 0 {
		panic("no write was acknowledged")
	}
	for _, key := range l.keys {
		if !has(key) {
			return fmt.Errorf("acknowledged write of %s is lost", key)
		}
	}
	return nil
}

// finals is a bucket for final snapshots, in which uploads take time.
type finals struct {
	*backup.Bucket
	begun atomic.Bool // a node has begun a snapshot
}

// uploadTime is how long the upload of one pack takes.
const uploadTime = 400 * time.Millisecond

// newFinals returns a bucket, and gives it to the nodes of cfg.
func newFinals(cfg *Config) *finals {
	f := &finals{Bucket: &backup.Bucket{Bucket: memblob.OpenBucket(nil)}}
	adjust(cfg, func(inc *incarnation, o *member.Options) {
		o.Bucket = bucketHandle(opener(tapped(f.Bucket.Bucket, func(call bucketCall) error {
			if call.done && path.Base(call.key) == "BEGIN" {
				f.begun.Store(true)
			} else if call.write && !call.done && strings.HasPrefix(call.key, "packs/") {
				cluster.Sleep(inc.ctx, uploadTime)
			}
			return inc.ctx.Err()
		})))
	})
	return f
}

// holds returns an error unless the newest complete snapshot has every acknowledged write.
func (f *finals) holds(c *Cluster, writes *ledger) error {
	_, m, err := backup.Begun(context.Background(), f.Bucket, c.founding.ClusterID, map[string]bool{})
	if must(err); m == nil {
		return errors.New("no snapshot is complete")
	}
	keys, err := keysOf(f.Bucket, m.Snapshot)
	must(err)
	return writes.check(func(key string) bool { return keys[key] })
}

// checkRule plays a scenario for several seeds. It must pass for all of them, or, if broken, fail for at least one.
func checkRule(t *testing.T, name string, broken bool, scenario func(seed uint64) error) {
	checkSeeds(t, name, broken, 3, scenario)
}

// checkCostly is checkRule for a long scenario in which the seed selects no variant.
func checkCostly(t *testing.T, name string, broken bool, scenario func(seed uint64) error) {
	checkSeeds(t, name, broken, costlySeeds(3), scenario)
}

// costlySeeds returns many with LARGE, and 1 otherwise.
func costlySeeds(many int) int {
	if os.Getenv("LARGE") == "" {
		return 1
	}
	return many
}

func checkSeeds(t *testing.T, name string, broken bool, count int, scenario func(seed uint64) error) {
	if broken && !mutant.Enabled {
		return
	}
	t.Run(name, func(t *testing.T) {
		seeds := envInt("SEEDS", count)
		switch {
		case broken:
			seeds = 40 // the search ends at the first seed that catches the mutant
		case raceEnabled: // the other seeds run without the detector, which is several times slower
			seeds = 1
		}
		for seed := range uint64(seeds) {
			var err error
			synctest.Test(t, func(*testing.T) { err = scenario(seed) })
			if err != nil && broken {
				t.Logf("caught with seed %d: %v", seed, err)
				return
			} else if err != nil {
				t.Errorf("seed %d: %v", seed, err)
			}
		}
		if broken {
			t.Error("the mutant survived")
		}
	})
}

// stoppingConfig is a cluster with a lossy network and no repair, so that its replicas differ.
func stoppingConfig(seed uint64, nodes int) Config {
	return Config{
		Seed: seed, Nodes: nodes, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 8, Timeout: 400 * time.Millisecond,
		Moving: true, ReplaceAfter: time.Hour, Tick: 20 * time.Millisecond, Faults: Faults{Drop: 1, Duplicate: 3, Slow: 2},
	}
}

// stoppingTiming keeps the proportions of the defaults: an observation settles over several surveys.
func stoppingTiming(o *drain.Options) {
	o.Timing.Survey, o.Timing.Settle, o.Timing.StepIn = 30*time.Millisecond, 500*time.Millisecond, 500*time.Millisecond
}

// shutdown stops nodes while clients write through all of them. The newest snapshot must then hold every
// acknowledged write.
type shutdown struct {
	nodes   int
	dead    bool          // the last node crashes first
	at      []int         // when each node is told to stop, in milliseconds; further nodes crash in the end
	late    bool          // for all nodes but the first, at counts from the start of the first snapshot
	full    bool          // no node has room for further partitions, so a stop cannot save a quorum by a handover
	exit    time.Duration // how long a process still runs after Stop
	without drain.Rule
	merge   repair.Rule
}

func (s shutdown) play(seed uint64) error {
	var writes ledger
	cfg := stoppingConfig(seed, s.nodes)
	cfg.WithoutRepair = s.merge
	bucket := newFinals(&cfg)
	adjust(&cfg, func(_ *incarnation, o *drain.Options) {
		stoppingTiming(o)
		o.Timeout, o.ShutdownDelay, o.Without = 15*time.Second, 0, s.without
	})
	c := NewCluster(cfg)
	for _, n := range c.nodes {
		if s.full {
			membership{n.current()}.SetFull(true)
		}
		go writes.write(n.current())
	}
	time.Sleep(500 * time.Millisecond)
	if s.dead {
		c.crash(s.nodes - 1)
	}
	time.Sleep(500 * time.Millisecond)
	var stops sync.WaitGroup
	r := rng{seed: seed}
	for i, at := range s.at {
		wait := time.Duration(at)*time.Millisecond + r.between(0, 5*time.Millisecond)
		stops.Go(func() {
			for s.late && i > 0 && !bucket.begun.Load() && c.nodes[0].current().alive() {
				time.Sleep(retryPause)
			}
			time.Sleep(wait)
			inc := c.nodes[i].current()
			inc.Drain.Stop(inc.ctx, nil)
			time.Sleep(s.exit)
			c.crash(i)
		})
	}
	stops.Wait()
	time.Sleep(cfg.Timeout)
	c.end()
	return bucket.holds(c, &writes)
}

func TestFinalSnapshot(t *testing.T) {
	const exit = 50 * time.Millisecond
	// Each scenario also runs without the rule that it names.
	for name, s := range map[string]shutdown{
		"single node":      {nodes: 1, at: []int{0}, without: drain.RuleFreeze},
		"three at once":    {nodes: 3, at: []int{0, 0, 0}, exit: exit, without: drain.RuleSurvey},
		"two of three":     {nodes: 3, at: []int{0, 0}, merge: repair.RuleMerge},
		"in turn":          {nodes: 3, at: []int{0, 1000, 6000}, without: drain.RuleFreeze},
		"slow exit":        {nodes: 3, at: []int{0, 300}, exit: time.Second, without: drain.RuleQuiesce},
		"six at once":      {nodes: 6, at: []int{0, 0, 0, 0, 0, 0}, exit: exit},
		"six during moves": {nodes: 6, at: []int{0, 40, 80, 120, 160, 200}, exit: exit},
		"dead peer":        {nodes: 3, dead: true, at: []int{0}},
		"latecomers":       {nodes: 4, dead: true, late: true, full: true, at: []int{0, 700, 700}, without: drain.RuleLinger},
		"after a rescue":   {nodes: 4, dead: true, late: true, at: []int{0, 700, 700}},
	} {
		if s.without != 0 || s.merge != 0 {
			checkRule(t, name+" mutant", true, s.play)
		}
		s.without, s.merge = 0, 0
		checkRule(t, name, false, s.play)
	}
}
