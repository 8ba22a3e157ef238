package sim

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"gocloud.dev/blob/memblob"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/lifecycle/drain"
	"kai/node/internal/member"
	"kai/node/record"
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
	for k := 0; beat.Sleep(inc.ctx, 20*time.Millisecond+time.Duration(inc.index)); k++ {
		go l.put(inc, fmt.Sprintf("key-%d-%d-%d", inc.index, inc.life, k), 1)
	}
}

// writeLost is the symptom that check reports.
const writeLost = "an acknowledged write is lost"

// check returns an error unless has is true for every acknowledged key.
func (l *ledger) check(has func(key string) bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.keys) == 0 {
		panic("no write was acknowledged")
	}
	for _, key := range l.keys {
		if !has(key) {
			return fmt.Errorf("%s: %s", writeLost, key)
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
				beat.Sleep(inc.ctx, uploadTime)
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
	nodes int
	dead  bool          // the last node crashes first
	at    []int         // when each node is told to stop, in milliseconds; further nodes crash in the end
	late  bool          // for all nodes but the first, at counts from the start of the first snapshot
	full  bool          // no node has room for further partitions, so a stop cannot save a quorum by a handover
	exit  time.Duration // how long a process still runs after Stop
}

func (s shutdown) play(seed uint64) error {
	var writes ledger
	cfg := stoppingConfig(seed, s.nodes)
	bucket := newFinals(&cfg)
	adjust(&cfg, func(_ *incarnation, o *drain.Options) {
		stoppingTiming(o)
		o.Timeout, o.ShutdownDelay = 15*time.Second, 0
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

func finalSnapshots() tales {
	const exit = 50 * time.Millisecond
	return tales{
		"single node": {shutdown{nodes: 1, at: []int{0}}.play, "drain.Freeze", writeLost},
		"three at once": {
			shutdown{nodes: 3, at: []int{0, 0, 0}, exit: exit}.play, "drain.Survey", "no snapshot is complete",
		},
		"two of three":     {shutdown{nodes: 3, at: []int{0, 0}}.play, "repair.Merge", writeLost},
		"in turn":          {shutdown{nodes: 3, at: []int{0, 1000, 6000}}.play, "drain.Freeze", writeLost},
		"slow exit":        {shutdown{nodes: 3, at: []int{0, 300}, exit: time.Second}.play, "drain.Quiesce", writeLost},
		"six at once":      {play: shutdown{nodes: 6, at: []int{0, 0, 0, 0, 0, 0}, exit: exit}.play},
		"six during moves": {play: shutdown{nodes: 6, at: []int{0, 40, 80, 120, 160, 200}, exit: exit}.play},
		"dead peer":        {play: shutdown{nodes: 3, dead: true, at: []int{0}}.play},
		"latecomers": {
			shutdown{nodes: 4, dead: true, late: true, full: true, at: []int{0, 700, 700}}.play,
			"drain.Linger", writeLost,
		},
		"after a rescue": {play: shutdown{nodes: 4, dead: true, late: true, at: []int{0, 700, 700}}.play},
	}
}

func TestFinalSnapshot(t *testing.T)        { finalSnapshots().check(t, check) }
func TestFinalSnapshotMutants(t *testing.T) { finalSnapshots().catch(t) }
