package bootstrap

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"kai/backup"
	"kai/node/internal/basefile"
	"kai/node/ring"
)

const (
	// A batch is a run of partitions that is read together, in few requests.
	batchBytes      = 8 << 20
	batchPartitions = 64
	// batchesAtOnce hides the latency of the bucket and the disk. More would only delay clients' requests.
	batchesAtOnce = 4
	// attachesAtOnce bounds the partitions that are sorted and synced together. Hundreds stall requests for a second.
	attachesAtOnce = 16
)

// queue hands out the partitions of one pass, starting with those that a request is waiting for.
type queue struct {
	mu      sync.Mutex
	waiting []bool
	urgent  []ring.Partition
}

func (q *queue) init(partitions int) { q.waiting = make([]bool, partitions) }

func (q *queue) add(partitions []ring.Partition) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, p := range partitions {
		q.waiting[p] = true
	}
}

func (q *queue) hurry(p ring.Partition) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !slices.Contains(q.urgent, p) {
		q.urgent = append(q.urgent, p)
	}
}

// next returns a batch, which is empty at the end of the pass.
func (q *queue) next(m *backup.Manifest) (batch []int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	from := 0
	if q.urgent = slices.DeleteFunc(q.urgent, func(p ring.Partition) bool { return !q.waiting[p] }); len(q.urgent) > 0 {
		from = int(q.urgent[0])
	}
	for p, bytes := from, int64(0); p < len(q.waiting) && len(batch) < batchPartitions; p++ {
		if !q.waiting[p] {
			continue
		}
		if bytes += m.Entries[p].Bytes; bytes > batchBytes && len(batch) > 0 {
			break
		}
		batch, q.waiting[p] = append(batch, p), false
	}
	return batch
}

// pass reads each unloaded partition, and then tries to rebuild those that are damaged.
func (r *backgroundRun) pass(ctx context.Context) (err error) {
	l := r.leaves.Load()
	lost := func(p ring.Partition) bool { return r.damage.lost[int(p)] != nil }
	r.queue.add(slices.DeleteFunc(r.unloaded(), lost))
	var mu sync.Mutex
	failures := map[int]error{}
	var workers sync.WaitGroup
	for range batchesAtOnce {
		workers.Go(func() {
			for ctx.Err() == nil {
				batch := r.queue.next(l.manifest)
				if len(batch) == 0 {
					return
				}
				failed := r.fill(ctx, l, batch, r.restore)
				if len(failed) == 0 && len(r.damage.lost) == 0 {
					r.stall.Store(nil)
				}
				mu.Lock()
				maps.Copy(failures, failed)
				mu.Unlock()
			}
		})
	}
	workers.Wait()
	fresh := false
	for p, failure := range failures {
		if backup.IsDamage(failure) {
			r.damage.lost[p], fresh = failure, true
		} else {
			err = failure
		}
	}
	maps.DeleteFunc(r.damage.lost, func(p int, _ error) bool { return !r.replica.Unloaded(ring.Partition(p)) })
	if len(r.damage.lost) > 0 && (fresh || r.damage.due(ctx, r.tried)) {
		for batch := range slices.Chunk(slices.Sorted(maps.Keys(r.damage.lost)), batchPartitions) {
			for _, failure := range r.fill(ctx, l, batch, r.rebuild) {
				err = failure
			}
		}
		r.tried = time.Now()
	}
	for _, failure := range r.damage.lost {
		return failure
	}
	return err
}

// batchReader passes the records of partitions to sink, and returns the partitions that it could not read whole.
type batchReader func(context.Context, *backup.Manifest, func(int) bool, backup.Sink) (map[int]error, error)

func (r *backgroundRun) restore(
	ctx context.Context, m *backup.Manifest, want func(int) bool, sink backup.Sink,
) (map[int]error, error) {
	b, err := r.o.Quarantine.o.Bucket(ctx)
	if err != nil {
		return nil, err
	}
	done, err := backup.Restore(ctx, b, m, want, true, sink)
	faults := map[int]error{}
	for _, f := range done.Faults {
		faults[f.Partition] = f.Err
	}
	return faults, err
}

func (r *backgroundRun) rebuild(
	ctx context.Context, m *backup.Manifest, want func(int) bool, sink backup.Sink,
) (map[int]error, error) {
	return r.damage.lost, r.damage.Read(ctx, m, want, sink)
}

// fill loads a batch, and returns the partitions for which that has failed.
func (r *backgroundRun) fill(ctx context.Context, l *leaves, batch []int, read batchReader) map[int]error {
	sinks := map[int]basefile.Sink{}
	for _, p := range batch {
		if r.replica.Unloaded(ring.Partition(p)) {
			sinks[p] = r.replica.Fill(ctx, ring.Partition(p), int(l.manifest.Entries[p].Bytes))
		}
	}
	add := func(_ context.Context, p int, items []backup.Item) error {
		var records, bytes int64
		for _, item := range items {
			enc, err := l.rules.admitClient(item)
			if enc != nil {
				records, bytes = records+1, bytes+int64(len(item.Key)+len(enc))
				_, err = sinks[p].Add(item.Key, enc)
			}
			if err != nil {
				return err
			}
		}
		r.records.Add(records)
		r.bytes.Add(bytes)
		return nil
	}
	faults, err := read(ctx, l.manifest, func(p int) bool { return sinks[p] != nil }, add)
	results := make([]error, len(batch))
	var attaching sync.WaitGroup // together, so that they share the log's syncs
	for i, p := range batch {
		if sink := sinks[p]; sink != nil {
			attaching.Go(func() {
				r.attaches <- struct{}{}
				defer func() { <-r.attaches }()
				defer sink.Close()
				if results[i] = cmp.Or(err, ctx.Err(), faults[p]); results[i] == nil {
					results[i] = sink.Attach()
				}
			})
		}
	}
	attaching.Wait()
	failed := map[int]error{}
	for i, p := range batch {
		if results[i] != nil {
			failed[p] = results[i]
		}
	}
	return failed
}
