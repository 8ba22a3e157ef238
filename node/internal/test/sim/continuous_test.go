package sim

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"gocloud.dev/blob/memblob"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/continuous"
	"kai/node/internal/bucket/load"
	"kai/node/internal/member"
	"kai/node/internal/replication/replica"
	"kai/node/internal/test/simtest"
	"kai/node/record"
)

const (
	logInterval  = 15 * time.Millisecond
	logHeartbeat = 200 * time.Millisecond
	logCluster   = "simulated"
)

// logScenario is a cluster with continuous backup. Clients set and delete keys.
type logScenario struct {
	name         string
	config       Config
	trouble      Trouble
	journalBytes int64
	objectBytes  int
	outages      bool          // of the bucket, for the log only
	snapshotGap  time.Duration // 0 for one snapshot at the start
	scanTime     time.Duration // of one partition
}

func logScenarios() map[string]logScenario {
	crashes := logScenario{
		config: Config{
			Nodes: 3, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 2, Timeout: 100 * time.Millisecond,
			Faults: Faults{Drop: 5, Duplicate: 3, Slow: 10, Doubt: 20}, Skew: 2 * time.Millisecond, Snapshots: true,
		},
		trouble: Trouble{Partitions: true, Crashes: true}, journalBytes: continuous.JournalBytes, objectBytes: 300,
	}
	moves := crashes
	moves.config.Nodes, moves.config.Moving, moves.trouble.Moves = 6, true, true
	moves.config.Faults = Faults{Drop: 2, Duplicate: 3, Slow: 5, Doubt: 20}
	outages := crashes
	outages.outages, outages.journalBytes, outages.snapshotGap = true, 300, 100*time.Millisecond
	outages.config.Repairing, outages.config.PurgeAge, outages.config.RepairPause = true, time.Millisecond, logInterval
	outages.config.Faults, outages.trouble = Faults{Drop: 1, Duplicate: 3, Slow: 3}, Trouble{}
	everything := moves
	everything.outages, everything.journalBytes, everything.snapshotGap = true, 400, 300*time.Millisecond
	everything.config.Repairing, everything.config.PurgeAge = true, time.Millisecond
	everything.config.RepairPause, everything.config.WideAfter = logInterval, 2
	everything.config.Disks, everything.trouble.Pauses = Disks{Cold: 20}, true
	slow := outages
	slow.config.Partitions, slow.scanTime, slow.trouble = 8, 2*logInterval, Trouble{Crashes: true}
	all := map[string]logScenario{
		"crashes": crashes, "moves": moves, "outages": outages, "everything": everything, "slow scans": slow,
	}
	for name, s := range all {
		s.name = name
		all[name] = s
	}
	return all
}

// logWrite is a set or, without a value, a delete. Its times are those of an exact clock.
type logWrite struct {
	value        string
	call, ret    time.Time
	acknowledged bool
}

var farFuture = time.Unix(math.MaxInt32*4, 0)

// logRun is one history of a logScenario.
type logRun struct {
	logScenario
	c      *Cluster
	bucket *backup.Bucket
	down   atomic.Uint32 // a bit for each node that cannot reach the bucket
	logs   sync.Map      // the *incarnation of every life

	mu        sync.Mutex
	writes    map[string][]*logWrite
	holders   map[string]map[ring.NodeID]bool // by key and ballot
	completed map[*snapshot]time.Time
	fault     error
	counts    map[string]uint64
}

func (r *logRun) fail(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.fault == nil {
		r.fault = fmt.Errorf(format, args...)
	}
}

func (r *logRun) margin() time.Duration { return 2*r.config.Timeout + snapshotMargin }

// configure turns continuous backup on. The log goes to a real bucket, and extends the modelled snapshots.
func (r *logRun) configure(cfg *Config) {
	adjust(cfg, func(inc *incarnation, o *member.Options) {
		r.logs.Store(inc, true)
		o.Config.BackupContinuous = logInterval + time.Duration(inc.index)*time.Millisecond
		o.Budget.Background = 4 * r.journalBytes // the journal gets a quarter
		o.Bucket = bucketHandle(func(ctx context.Context) (*backup.Bucket, error) {
			random := rng{seed: mix(inc.c.seed, 2121, uint64(inc.index), uint64(time.Since(inc.c.begun)))}
			beat.Sleep(ctx, random.between(0, 5*time.Millisecond))
			if ctx.Err() != nil || r.down.Load()>>inc.index&1 != 0 || r.outages && random.chance(5) {
				return nil, errors.New("the bucket is down")
			}
			return r.bucket, nil
		})
	})
	adjust(cfg, func(_ *incarnation, o *load.PreloadOptions) { o.MemoryBytes = budget.Background })
	adjust(cfg, r.recordHolders)
	adjust(cfg, r.tuneLog)
}

// recordHolders notes which replicas store each state.
func (r *logRun) recordHolders(inc *incarnation, o *replica.Options) {
	journal := o.Stored
	o.Stored = func(p ring.Partition, key []byte, b record.Ballot) {
		journal(p, key, b)
		r.mu.Lock()
		defer r.mu.Unlock()
		state := fmt.Sprint(key, b)
		if r.holders[state] == nil {
			r.holders[state] = map[ring.NodeID]bool{}
		}
		r.holders[state][inc.id] = true
	}
}

func (r *logRun) tuneLog(inc *incarnation, o *continuous.Options) {
	o.Timeout, o.Heartbeat, o.Skew, o.Margin = inc.c.Timeout/4, logHeartbeat, snapshotMargin, r.margin()
	o.ObjectBytes = r.objectBytes
	scan := o.Scan
	o.Scan = func(p ring.Partition, after []byte, visit func(key, head []byte) error) error {
		beat.Sleep(inc.ctx, r.scanTime)
		return scan(p, after, visit)
	}
	o.Newest = func() (cut time.Time) {
		if s := inc.c.bucket.newest(); s != nil {
			cut = s.cut
		}
		return cut
	}
}

func (r *logRun) snapshot(random *rng) {
	c := r.c
	s := &snapshot{cut: c.nodes[random.intn(len(c.nodes))].clusterTime(), rows: make([][]item, c.Partitions)}
	for p, tries := 0, 0; p < c.Partitions; tries++ {
		if tries > 40 {
			return
		}
		time.Sleep(time.Millisecond)
		if rows, err := c.upload(random, ring.Partition(p)); err == nil {
			s.rows[p], p = rows, p+1
		}
	}
	r.mu.Lock()
	r.completed[s] = time.Now()
	r.mu.Unlock()
	c.bucket.add(s)
}

// writeAny has many keys, so that a later write seldom hides a lost one, and a few that clients compete for.
func (r *logRun) writeAny(random *rng, value string) {
	if random.chance(30) {
		value = ""
	}
	if inc := r.c.nodes[random.intn(len(r.c.nodes))].current(); inc.alive() {
		r.write(inc, fmt.Sprint("key", random.intn(1+random.intn(24))), value)
	}
}

// write sets a key, or deletes it if value is empty.
func (r *logRun) write(inc *incarnation, key, value string) {
	op := record.Op{Kind: record.Set, Key: []byte(key), Value: []byte(value)}
	if value == "" {
		op.Kind = record.Delete
	}
	w := &logWrite{value: string(op.Value), call: time.Now(), ret: farFuture}
	r.mu.Lock()
	r.writes[key] = append(r.writes[key], w)
	r.mu.Unlock()
	done := make(chan record.Status, 1)
	go func() {
		var results [1]record.Result
		inc.session().Execute([]record.Op{op}, results[:])
		done <- results[0].Status
	}()
	select {
	case <-inc.died:
	case status := <-done:
		r.mu.Lock()
		defer r.mu.Unlock()
		switch status {
		case record.Stored, record.Deleted:
			w.ret, w.acknowledged = time.Now(), true
		case record.Unavailable, record.NotFound:
			w.call = farFuture // it has no effect
		}
	}
}

// restore reads a point from base, and returns it with its values.
func (r *logRun) restore(base *snapshot, at time.Time) (*continuous.Point, map[string]string) {
	ctx := context.Background()
	point, err := continuous.Open(ctx, r.bucket, continuous.Target{
		Base:    &backup.Manifest{Begin: backup.Begin{Cluster: logCluster, Cut: base.cut, Partitions: len(base.rows)}},
		Cluster: logCluster, Time: at, Overlap: r.margin(),
		ReadBase: func(ctx context.Context, want func(int) bool, _ bool, sink backup.Sink) (backup.Restored, error) {
			for p, rows := range base.rows {
				for _, row := range rows {
					if want(p) {
						must(sink(ctx, p, []backup.Item{{Key: row.key, Value: row.enc}}))
					}
				}
			}
			return backup.Restored{}, nil
		},
	}, nil)
	must(err)
	values := map[string]string{}
	all := func(int) bool { return true }
	_, err = point.Read(ctx, all, false, func(_ context.Context, _ int, items []backup.Item) error {
		for _, it := range items {
			var rec record.Record
			must(record.Decode(it.Key, it.Value, &rec))
			values[string(it.Key)] = string(rec.Value)
		}
		return nil
	})
	must(err)
	return point, values
}

// check requires each value to come from a write that began by until, and that no write acknowledged before complete
// had replaced.
func (r *logRun) check(what string, values map[string]string, complete, until time.Time) {
	complete, until = complete.Add(-r.config.Skew), until.Add(r.config.Skew)
	r.mu.Lock()
	defer r.mu.Unlock()
	for key, writes := range r.writes {
		possible := func(w *logWrite) bool {
			return w.value == values[key] && !w.call.After(until) && !slices.ContainsFunc(writes, func(later *logWrite) bool {
				return later.acknowledged && later.ret.Before(complete) && w.ret.Before(later.call)
			})
		}
		if !possible(&logWrite{}) && !slices.ContainsFunc(writes, possible) && r.fault == nil {
			r.fault = fmt.Errorf("%s: %s is %q, complete until %v", what, key, values[key], complete.Sub(r.c.begun))
		}
	}
}

// checkReported simulates a total loss at this moment, if the recovery point of a node is later than checked.
func (r *logRun) checkReported(checked *time.Time) {
	reported := *checked
	for _, n := range r.c.nodes {
		if inc := n.current(); inc != nil && inc.alive() && inc.Continuous.RecoveryPoint().After(reported) {
			reported = inc.Continuous.RecoveryPoint()
		}
	}
	if reported.After(*checked) {
		_, values := r.restore(r.c.bucket.newest(), time.Time{})
		r.check("reported recovery point", values, reported, time.Now())
		*checked = reported
	}
}

// checkChosen requires that a write quorum has stored every state in the log.
func (r *logRun) checkChosen(objects []backup.LogObject) {
	ctx := context.Background()
	for _, o := range objects {
		h, err := backup.ReadLogHeader(ctx, r.bucket, o)
		must(err)
		_, err = backup.ReadLog(ctx, r.bucket, o, h, func(backup.LogFrame) bool { return true },
			func(_ time.Time, key, enc []byte) error {
				r.mu.Lock()
				holders := len(r.holders[fmt.Sprint(key, record.PeekBallot(enc))])
				r.mu.Unlock()
				if holders < r.config.Quorum.W {
					r.fail("unchosen: only %d replica stored a logged state of %s", holders, key)
				}
				return nil
			})
		must(err)
	}
}

// checkTimes restores several times from several snapshots, and then again after the loss of an object.
func (r *logRun) checkTimes(random *rng) {
	ctx := context.Background()
	objects, err := backup.ListLog(ctx, r.bucket, logCluster, time.Time{})
	must(err)
	r.checkChosen(objects)
	snapshots := r.c.bucket.complete
	for range 4 {
		base := snapshots[random.intn(1+random.intn(len(snapshots)))]
		at := r.completed[base].Add(random.between(0, time.Since(r.completed[base])))
		point, values := r.restore(base, at)
		r.check("point in time", values, point.Complete, at)
	}
	point, values := r.restore(snapshots[0], time.Time{})
	r.check("latest point", values, point.Complete, time.Now())
	if len(objects) > 0 {
		must(r.bucket.Delete(ctx, objects[random.intn(len(objects))].Name))
		point, values = r.restore(snapshots[0], time.Time{})
		r.check("lost object", values, point.Complete, time.Now())
	}
}

// catchUp waits until every node reports a recovery point after the last write.
func (r *logRun) catchUp(checked *time.Time) {
	ended := time.Now()
	behind := func(n *node) bool { return n.current().Continuous.RecoveryPoint().Before(ended) }
	for slices.ContainsFunc(r.c.nodes, behind) {
		if time.Sleep(logInterval); time.Since(ended) > 20*time.Second {
			r.fail("the recovery point does not catch up")
			return
		}
	}
	r.checkReported(checked)
}

func (s logScenario) start(seed uint64) *logRun {
	r := &logRun{
		logScenario: s, bucket: &backup.Bucket{Bucket: memblob.OpenBucket(nil)}, writes: map[string][]*logWrite{},
		holders: map[string]map[ring.NodeID]bool{}, completed: map[*snapshot]time.Time{}, counts: map[string]uint64{},
	}
	r.config.Seed = seed
	r.configure(&r.config)
	r.c = NewCluster(r.config)
	for random := (rng{seed: mix(seed, 2222)}); r.c.bucket.newest() == nil; {
		r.snapshot(&random)
	}
	return r
}

func (r *logRun) stop() {
	r.logs.Range(func(inc, _ any) bool {
		inc.(*incarnation).Continuous.Measure(func(name string, v uint64) { r.counts[name] += v })
		return true
	})
	for _, n := range r.c.nodes {
		r.counts["epochs"] += uint64(n.current().Table.Configuration(0).Epoch - 1)
		r.c.crash(n.index)
	}
	time.Sleep(time.Minute) // for timers and retries to end
	must(r.bucket.Close())
}

// play returns the finished run.
func (s logScenario) play(t *testing.T, seed uint64) (r *logRun) {
	simtest.Run(t, seed, func(*testing.T) {
		r = s.start(seed)
		defer r.stop()
		ctx, stop := context.WithCancel(context.Background())
		var clients, background sync.WaitGroup
		repeat := func(subject uint64, low, high time.Duration, f func(*rng)) {
			background.Go(func() {
				for random := (rng{seed: mix(seed, subject)}); beat.Sleep(ctx, random.between(low, high)); {
					f(&random)
				}
			})
		}
		background.Go(func() { r.c.nemesis(s.trouble, ctx.Done()) })
		var checked time.Time
		repeat(2323, logInterval, 2*logInterval, func(*rng) { r.checkReported(&checked) })
		if s.snapshotGap > 0 {
			repeat(2424, s.snapshotGap/2, s.snapshotGap, r.snapshot)
		}
		if s.outages {
			repeat(2525, 50*time.Millisecond, 400*time.Millisecond, func(*rng) { r.down.Store(^r.down.Load()) })
		}
		for i := range 4 {
			clients.Go(func() {
				random := rng{seed: mix(seed, 2626, uint64(i))}
				for k := range 25 {
					time.Sleep(random.between(0, 40*time.Millisecond))
					r.writeAny(&random, fmt.Sprint(i, ".", k))
				}
			})
		}
		clients.Wait()
		stop()
		background.Wait()
		r.down.Store(0)
		r.catchUp(&checked)
		r.checkTimes(&rng{seed: mix(seed, 2727)})
	})
	return r
}

func (s logScenario) trial(t *testing.T, seed uint64) error { return s.play(t, seed).fault }

func TestContinuousBackup(t *testing.T) {
	exercised := map[string][]string{
		"crashes": {"backup_log_scans"}, "moves": {"epochs"}, "everything": {"backup_log_failures"},
		"outages": {"backup_log_overflows", "backup_log_failures"}, "slow scans": {"backup_log_scans"},
	}
	for name, s := range logScenarios() {
		if !strings.Contains(name, os.Getenv("ONLY")) {
			continue
		}
		t.Run(name, func(t *testing.T) {
			counts := map[string]uint64{}
			var writes excuses
			eachSeed(t, shareOfSeeds(200, 4), func(t *testing.T, seed uint64) error {
				r := s.play(t, seed)
				for name, v := range r.counts {
					counts[name] += v
				}
				for _, ofKey := range r.writes {
					for _, w := range ofKey {
						writes.count(!w.acknowledged && w.call != farFuture)
					}
				}
				return r.fault
			})
			writes.limit(t, "writes had an unknown outcome", 25)
			for _, counter := range append(exercised[name], "backup_log_records") {
				if counts[counter] == 0 && !replaying() {
					t.Errorf("%s is 0, so the scenario does not test what it should", counter)
				}
			}
		})
	}
}
