package sim

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"gocloud.dev/blob/memblob"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/replication/replica"
	"kai/node/internal/test/simtest"
	"kai/node/record"
)

// increments is a cluster whose nodes take real layered snapshots, in turn, between writes of one client.
type increments struct {
	*Cluster
	r      rng
	store  *backup.Bucket
	values map[string][]string // what each key may hold; "" is no value
	writes int
	unsure int // writes that may have failed
}

const incrementKeys = 400

func newIncrements(seed uint64, configure func(*Config)) *increments {
	c := Config{
		Seed: seed, Nodes: 3, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 2, Timeout: 400 * time.Millisecond,
	}
	store := &backup.Bucket{Bucket: memblob.OpenBucket(nil)}
	useBucket(&c, store)
	purgeWithoutSnapshots(&c)
	configure(&c)
	return &increments{Cluster: NewCluster(c), r: rng{seed: seed}, store: store, values: map[string][]string{}}
}

// write sets or deletes n random keys through a node.
func (w *increments) write(node, n int) {
	s := w.nodes[node].current().session()
	defer s.Close()
	for range n {
		w.writes++
		key, value := fmt.Sprint("key", w.r.intn(incrementKeys)), fmt.Sprint(w.writes)
		op := record.Op{Kind: record.Set, Key: []byte(key), Value: []byte(value)}
		if w.r.chance(20) {
			op, value = record.Op{Kind: record.Delete, Key: op.Key}, ""
		}
		var result [1]record.Result
		s.Execute([]record.Op{op}, result[:])
		switch result[0].Status {
		case record.Stored, record.Deleted:
			w.values[key] = []string{value}
		default:
			if result[0].Status != record.NotFound {
				w.unsure++
			}
			if w.values[key] == nil {
				w.values[key] = []string{""}
			}
			w.values[key] = append(w.values[key], value)
		}
	}
	time.Sleep(time.Second) // the third replica catches up
}

// isolated calls f while a node has no links.
func (w *increments) isolated(node int, f func()) {
	for _, cut := range []bool{true, false} {
		for other := range w.nodes {
			w.net.setCut(node, other, cut)
			w.net.setCut(other, node, cut)
		}
		if cut {
			f()
		}
	}
	time.Sleep(time.Second)
}

// snapshot has one node upload all partitions, and checks what a restore yields.
func (w *increments) snapshot(node int, final bool) (*backup.Manifest, error) {
	inc, name := w.nodes[node].current(), fmt.Sprint("after-", w.writes)
	ctx, cancel := context.WithTimeout(inc.ctx, time.Minute)
	defer cancel()
	var err error
	if final {
		err = inc.Archiver.FinalIncrement(ctx, name, atOnce)
	} else {
		_, err = backup.New(backup.Options{
			Bucket: w.store, Cluster: w.founding.ClusterID, Node: string(inc.id), Partitions: w.Partitions,
			Leaves: archive.Leaves, Source: inc.source,
			IsUserRecord: archive.IsUserRecord, Patience: time.Hour, Look: time.Second, Logger: w.logs,
		}).Take(ctx, name, atOnce)
	}
	must(err)
	m, err := backup.Open(ctx, w.store, name)
	must(err)
	got, users := map[string]string{}, int64(0)
	_, err = backup.Restore(ctx, w.store, m, func(int) bool { return true }, false,
		func(_ context.Context, _ int, items []backup.Item) error {
			for _, it := range items {
				var r record.Record
				must(record.Decode(it.Key, it.Value, &r))
				if archive.IsUserRecord(it.Key, it.Value) {
					got[string(it.Key)], users = string(r.Value), users+1
				}
			}
			return nil
		})
	if n, _ := m.UserRecords(); err != nil || n != users || users != int64(len(got)) {
		return m, fmt.Errorf("snapshot %s counts %d records and yields %d of %d keys: %v", name, n, users, len(got), err)
	}
	for key, allowed := range w.values {
		if !slices.Contains(allowed, got[key]) {
			return m, fmt.Errorf("snapshot %s has %q for %s instead of one of %q", name, got[key], key, allowed)
		}
	}
	return m, nil
}

// playIncrements expects snapshots to hold every acknowledged write, although replicas miss writes, restart and purge
// between them.
func playIncrements(seed uint64) error { return playIncrementsWith(seed, func(*Config) {}) }

// playIncrementsFromLog is playIncrements on replicas whose change log has to answer everything.
func playIncrementsFromLog(seed uint64) error { return playIncrementsWith(seed, withoutChangeIndex) }

func withoutChangeIndex(c *Config) {
	adjust(c, func(_ *incarnation, o *replica.Options) { o.ChangeIndexBytes = 0 })
}

func playIncrementsWith(seed uint64, configure func(*Config)) error {
	w := newIncrements(seed, func(c *Config) {
		c.PurgeAge = time.Millisecond
		configure(c)
	})
	defer w.end()
	w.write(0, 300)
	purged := uint64(0)
	for round := range 12 {
		node := w.r.intn(3)
		switch w.write(node, 10); round % 4 {
		case 1:
			w.isolated((node+1)%3, func() { w.write(node, 10) })
		case 2:
			w.crash(node)
			w.start(node)
			time.Sleep(3 * time.Second)
			w.write(node, 5)
		case 3:
			time.Sleep(time.Minute)
			for _, n := range w.nodes {
				n.current().Repairer.Pass(n.current().ctx)
				purged += n.current().Repairer.Counters().Purged.Load()
			}
		}
		if _, err := w.snapshot((node+w.r.intn(2))%3, w.r.chance(50)); err != nil {
			return err
		}
	}
	if 20*w.unsure > w.writes {
		return fmt.Errorf("%d of %d writes have failed; at most 5%% may", w.unsure, w.writes)
	}
	if purged == 0 {
		panic("nothing was purged")
	}
	return nil
}

func TestIncrementalSnapshots(t *testing.T) {
	check(t, "all rules", playIncrements)
	check(t, "from the change log", playIncrementsFromLog)
}

func TestIncrementalSnapshotMutants(t *testing.T) {
	catch(t, "the index answers without reaching the sum", " records instead of ", playIncrements, "replica.ReachSum")
	catch(t, "the log answers without reaching the sum", "snapshot after-", playIncrementsFromLog, "changes.LogReaches")
}

// countedVolume counts the records that a replica scans.
type countedVolume struct {
	replica.Storage
	scanned *atomic.Int64
}

func (v countedVolume) Scan(p ring.Partition, after []byte, fn func(key, enc []byte) error) error {
	return v.Storage.Scan(p, after, func(key, enc []byte) error {
		v.scanned.Add(1)
		return fn(key, enc)
	})
}

func (v countedVolume) ScanHeads(p ring.Partition, after []byte, fn func(key, head []byte, omitted int) error) error {
	return v.Storage.ScanHeads(p, after, func(key, head []byte, omitted int) error {
		v.scanned.Add(1)
		return fn(key, head, omitted)
	})
}

func (v countedVolume) ScanWhere(
	p ring.Partition, after []byte, want func(key, head []byte) bool, fn func(key, enc []byte) error,
) error {
	return v.Storage.ScanWhere(p, after, func(key, head []byte) bool {
		v.scanned.Add(1)
		return want == nil || want(key, head)
	}, fn)
}

// Neither repair nor a snapshot, ordinary or final, scans a partition to find a few changes.
func TestChangesAreFoundWithoutScans(t *testing.T) {
	t.Run("index", func(t *testing.T) { findChangesWithoutScans(t, func(*Config) {}) })
	t.Run("log", func(t *testing.T) { findChangesWithoutScans(t, withoutChangeIndex) })
}

func findChangesWithoutScans(t *testing.T, configure func(*Config)) {
	simtest.Run(t, 1, func(t *testing.T) {
		var scanned atomic.Int64
		w := newIncrements(1, func(c *Config) {
			adjust(c, func(_ *incarnation, o *replica.Options) { o.Storage = countedVolume{o.Storage, &scanned} })
			configure(c)
		})
		defer w.end()
		w.nodes[0].current().Repairer.Pass(t.Context()) // replicas scan once after they start
		w.write(0, 600)
		_, err := w.snapshot(0, false)
		if err != nil || scanned.Swap(0) == 0 {
			t.Fatalf("the first snapshot scanned nothing: %v", err)
		}
		for round, final := range []bool{false, true, false, true} {
			behind := round % 3
			w.isolated(behind, func() { w.write((behind+1)%3, 5) })
			w.write(behind, 5)
			m, err := w.snapshot(behind, final)
			if err != nil || m.Format != backup.FormatLayered {
				t.Fatalf("round %d: format %d, %v", round, m.Format, err)
			}
			inc := w.nodes[behind].current()
			if diverged := inc.Repairer.Pass(inc.ctx); final && diverged == 0 || inc.Repairer.Pass(inc.ctx) != 0 {
				t.Errorf("round %d: %d leaves differed, or some still do", round, diverged)
			}
			if n := scanned.Load(); n > 0 {
				t.Fatalf("round %d: %d records were scanned", round, n)
			}
		}
	})
}
