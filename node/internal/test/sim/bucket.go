package sim

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/wire/message"
)

// bucket keeps the snapshots of a simulated cluster in memory. Package backup tests the stored format.
type bucket struct {
	mu       sync.Mutex
	complete []*snapshot // the newest last
	horizons []*archive.Horizon
	opened   sync.Map // *backup.Manifest to *snapshot
}

type snapshot struct {
	cut  time.Time // by the clock of who began it
	rows [][]item  // by partition
}

type item struct{ key, enc []byte }

// snapshotMargin is how far clocks may be apart, and stamps ahead of them.
const snapshotMargin = 20 * time.Millisecond

var errNoSnapshot = errors.New("the snapshot cannot be read")

// bucketHandle is a member.Bucket.
type bucketHandle func(context.Context) (*backup.Bucket, error)

func (h bucketHandle) Get(ctx context.Context) (*backup.Bucket, error) { return h(ctx) }
func (bucketHandle) Reopen()                                           {}

// add completes a snapshot. Every node sees it at once, as if its archiver had just polled the bucket.
func (b *bucket) add(s *snapshot) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.complete = append(b.complete, s)
	for _, h := range b.horizons {
		h.Observe(s.cut, time.Time{})
	}
}

// watch keeps a node's purge horizon at the newest snapshot.
func (b *bucket) watch(h *archive.Horizon) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.horizons = append(b.horizons, h); len(b.complete) > 0 {
		h.Observe(b.complete[len(b.complete)-1].cut, time.Time{})
	}
}

// newest returns the newest complete snapshot, or nil.
func (b *bucket) newest() *snapshot {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.complete) == 0 {
		return nil
	}
	return b.complete[len(b.complete)-1]
}

// snapshots takes one snapshot after the other until stop is closed.
func (c *Cluster) snapshots(stop <-chan struct{}) {
	r := rng{seed: mix(c.seed, 1717)}
	pause := func(lo, hi time.Duration) bool {
		timer := time.NewTimer(r.between(lo, hi))
		defer timer.Stop()
		select {
		case <-stop:
			return false
		case <-timer.C:
			return true
		}
	}
	for pause(5*time.Millisecond, 80*time.Millisecond) {
		s := &snapshot{cut: c.nodes[r.intn(len(c.nodes))].clusterTime(), rows: make([][]item, c.Partitions)}
		left := make([]ring.Partition, c.Partitions)
		for p := range left {
			left[p] = ring.Partition(p)
		}
		for try := 0; len(left) > 0 && try < 40; try++ {
			if !pause(100*time.Microsecond, 8*time.Millisecond) {
				return
			}
			at := r.intn(len(left))
			if rows, err := c.upload(&r, left[at]); err == nil {
				s.rows[left[at]] = rows
				left = slices.Delete(left, at, at+1)
			}
		}
		if len(left) == 0 {
			c.bucket.add(s)
		}
	}
}

// upload returns what a node that takes itself for a member of p has to put into a snapshot.
func (c *Cluster) upload(r *rng, p ring.Partition) (rows []item, err error) {
	inc := c.nodes[r.intn(len(c.nodes))].current()
	if inc == nil || !inc.alive() {
		return nil, errNoSnapshot
	}
	return inc.upload(p)
}

func (i *incarnation) upload(p ring.Partition) (rows []item, err error) {
	ctx, cancel := context.WithTimeout(i.ctx, time.Second)
	defer cancel()
	if _, err := i.source.Sums(ctx, int(p)); err != nil {
		return nil, err
	}
	all := make([]int, message.Leaves)
	for i := range all {
		all[i] = i
	}
	err = i.source.Records(ctx, int(p), all, func(r backup.Record) error {
		rows = append(rows, item{slices.Clone(r.Key), slices.Clone(r.Value)})
		return nil
	}, func() error { return nil })
	return rows, err
}

// snapshotReader is a node's load.Snapshots. Reads are slow and sometimes fail midway.
type snapshotReader struct{ *incarnation }

func (r snapshotReader) Open(context.Context, string, string) (*backup.Manifest, func(), error) {
	return r.c.bucket.manifest(r.c.initialSnapshot()), func() {}, nil
}

func (r snapshotReader) Newest(context.Context) (*backup.Manifest, error) {
	b := &r.c.bucket
	s := b.newest()
	if s == nil {
		return nil, nil
	}
	if r.c.Mutant&LoadsOldSnapshot != 0 {
		b.mu.Lock()
		s = b.complete[0]
		b.mu.Unlock()
	}
	return b.manifest(s), nil
}

func (snapshotReader) Backlog() time.Duration { return 0 }

func (r snapshotReader) Read(ctx context.Context, m *backup.Manifest, want func(int) bool, sink backup.Sink) error {
	c := r.c
	s, _ := c.bucket.opened.Load(m)
	for p, rows := range s.(*snapshot).rows {
		if !want(p) {
			continue
		}
		random := rng{seed: mix(c.seed, 1818, uint64(r.index), uint64(p), uint64(time.Since(c.begun)))}
		if c.SlowLoads {
			beat.Sleep(ctx, 2*time.Second)
		}
		beat.Sleep(ctx, random.between(time.Millisecond, 30*time.Millisecond))
		for _, row := range rows {
			if random.chance(10) {
				beat.Sleep(ctx, random.between(time.Millisecond, 10*time.Millisecond))
			}
			if ctx.Err() != nil || random.chance(2) && !c.SlowLoads {
				return errNoSnapshot
			}
			if err := sink(ctx, p, []backup.Item{{Key: row.key, Value: slices.Clone(row.enc)}}); err != nil {
				return err
			}
		}
	}
	return ctx.Err()
}

// manifest describes s, with every partition large enough to be worth preloading.
func (b *bucket) manifest(s *snapshot) *backup.Manifest {
	m := &backup.Manifest{
		Begin:   backup.Begin{Cut: s.cut, Partitions: len(s.rows)},
		Entries: slices.Repeat([]backup.Entry{{Bytes: 1 << 20}}, len(s.rows)),
	}
	b.opened.Store(m, s)
	return m
}
