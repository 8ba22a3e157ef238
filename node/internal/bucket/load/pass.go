package load

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/storage/basefile"
	"kai/node/record"
)

const (
	// A batch is a run of partitions that is read together, in few requests.
	batchBytes      = 8 << 20
	batchPartitions = 64
	// throttledBatchBytes is small enough for one goroutine to decode, which leaves a processor for requests.
	throttledBatchBytes = 2 << 20
	// batchSiblings is how many new partitions of any size share a read of the snapshot's partition that they split.
	// Each needs a buffer, so a partition that is split further is read several times.
	batchSiblings = 16
	// batchesAtOnce hides the latency of the bucket and the disk.
	batchesAtOnce = 4
	// attachesAtOnce bounds the partitions whose files are synced together. Hundreds stall requests for a second.
	attachesAtOnce = 16
	// manyLookups is more than a trickle of requests has under way.
	manyLookups = 8
)

// machineCores is a variable for tests.
var machineCores = runtime.NumCPU()

var errInterrupted = errors.New("the load was interrupted")

// queue hands out the partitions of one pass, starting with those that a request is waiting for.
type queue struct {
	mu      sync.Mutex
	waiting []bool
	urgent  []ring.Partition
	hurried chan struct{} // has a token after a call of hurry; nil unless the node serves
}

func (q *queue) reset(waiting []bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting = waiting
}

func (q *queue) hurry(p ring.Partition) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !slices.Contains(q.urgent, p) {
		q.urgent = append(q.urgent, p)
	}
	select {
	case q.hurried <- struct{}{}:
	default:
	}
}

// await blocks until a request waits for a partition of the pass, or until released is closed or ctx ends.
func (q *queue) await(ctx context.Context, released <-chan struct{}) {
	for q.canWait() {
		select {
		case <-q.hurried:
		case <-released:
			return
		case <-ctx.Done():
			return
		}
	}
}

// canWait reports whether the pass has partitions left, of which none is urgent.
func (q *queue) canWait() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	waits := func(p ring.Partition) bool { return q.waiting[p] }
	return !slices.ContainsFunc(q.urgent, waits) && slices.Contains(q.waiting, true)
}

// next returns a batch of about limit bytes, which is empty at the end of the pass.
func (q *queue) next(m *backup.Manifest, limit int64) (batch []int) {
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
		bytes += bytesOf(m, p, len(q.waiting))
		if len(batch) > 0 && bytes > limit {
			split := max(len(q.waiting)/len(m.Entries), 1)
			if len(batch) >= batchSiblings || p/split != batch[0]/split {
				break
			}
		}
		batch, q.waiting[p] = append(batch, p), false
	}
	return batch
}

// bytesOf estimates the bytes of m that belong to partition p, out of count.
func bytesOf(m *backup.Manifest, p, count int) (bytes int64) {
	from, end := overlap(p, count, len(m.Entries))
	for _, e := range m.Entries[from:end] {
		bytes += e.Bytes
	}
	return bytes / int64(max(count/len(m.Entries), 1))
}

// loader copies a snapshot into the replica, before the node serves or while it does. The partitions of the snapshot
// are called sources here, because the cluster may have another number of partitions.
type loader struct {
	*attempt // prepared for manifest
	manifest *backup.Manifest
	queue    *queue
	// unloaded reports whether p has yet to be loaded, and sink is replica.Replica.Fill.
	unloaded func(p ring.Partition) bool
	sink     func(ctx context.Context, p ring.Partition, bytes int) basefile.Sink
	// batchDone hears of each batch that met no damage.
	batchDone func(error)
	// throttled reports whether clients need the processors. It is nil unless the node serves.
	throttled func() bool
	lookups   *atomic.Int64 // that requests are waiting for; set with throttled
	// download is nil unless the node serves. Until downloaded is closed, only urgent partitions are loaded.
	download   *download
	downloaded <-chan struct{}

	attaches chan struct{} // a semaphore
	tried    time.Time     // when the last rebuild ended
}

// pass reads each unloaded partition, and then tries to rebuild those that are damaged. It leaves lasting damage in
// l.damage, and returns any other failure.
func (l *loader) pass(ctx context.Context) error {
	waiting := make([]bool, len(l.Initial))
	for p := range waiting {
		waiting[p] = l.unloaded(ring.Partition(p)) && l.lossOf(p) == nil
	}
	l.queue.reset(waiting)
	l.attaches = make(chan struct{}, attachesAtOnce)
	var mu sync.Mutex
	var failure error
	damaged := map[int]error{}
	var workers sync.WaitGroup
	turns := semaphore.NewWeighted(batchesAtOnce)
	for {
		if l.download != nil {
			l.queue.await(ctx, l.downloaded)
		}
		weight := l.weight()
		if turns.Acquire(ctx, weight) != nil {
			break
		}
		batch := l.queue.next(l.manifest, l.batchLimit())
		if len(batch) == 0 {
			break
		}
		workers.Go(func() {
			defer turns.Release(weight)
			defer l.rest(ctx, time.Now())
			faults, err := l.fill(ctx, batch, l.restore)
			mu.Lock()
			defer mu.Unlock()
			for source, fault := range faults {
				if backup.IsDamage(fault) {
					damaged[source] = fault
				} else {
					err = fault
				}
			}
			failure = cmp.Or(failure, err)
			if err != nil || len(faults) == 0 {
				l.batchDone(err)
			}
		})
	}
	workers.Wait()
	maps.Copy(l.damage.lost, damaged)
	return cmp.Or(failure, l.repair(ctx, len(damaged) > 0), ctx.Err())
}

// weight is how many of batchesAtOnce the next batch counts for. While it throttles, the load runs one batch for every
// two processors. With small buffers it runs at most two.
func (l *loader) weight() int64 {
	least := 1
	if l.BufferBytes <= maxInFlightBytes/2 {
		least = 2
	}
	if l.throttled == nil || !l.throttled() {
		return int64(least)
	}
	cores := min(runtime.GOMAXPROCS(0), machineCores) // the node adds processors while threads wait for the disk
	return int64(max(least, batchesAtOnce/max(1, cores/2)))
}

// batchLimit is the size of the next batch. Small ones would slow a load that pays the bucket's latency for each.
func (l *loader) batchLimit() int64 {
	if l.download != nil && l.download.complete() && l.throttled() {
		return throttledBatchBytes
	}
	return batchBytes
}

// rest follows a batch. If the load is down to one at a time and lookups still queue, it pauses for as long as that
// batch took.
func (l *loader) rest(ctx context.Context, began time.Time) {
	if l.weight() == batchesAtOnce && l.lookups.Load() >= manyLookups {
		beat.Sleep(ctx, min(time.Since(began), throttleFor))
	}
}

// repair rebuilds the unloaded partitions that have a damaged source, if that is fresh or another try is due.
func (l *loader) repair(ctx context.Context, fresh bool) (failure error) {
	var lost []int
	for p := range l.Initial {
		if l.unloaded(ring.Partition(p)) && l.lossOf(p) != nil {
			lost = append(lost, p)
		}
	}
	if len(lost) == 0 || !fresh && !l.damage.retryIsDue(ctx, l.tried) {
		return nil
	}
	for batch := range slices.Chunk(lost, batchPartitions) {
		_, err := l.fill(ctx, batch, l.rebuild)
		failure = cmp.Or(failure, err)
	}
	l.tried = time.Now()
	return failure
}

// lossOf returns the damage to a source of partition p, or nil.
func (l *loader) lossOf(p int) error { return faultOf(l.manifest, p, len(l.Initial), l.damage.lost) }

// faultOf returns the error of a source of partition p, out of count, or nil.
func faultOf(m *backup.Manifest, p, count int, bySource map[int]error) error {
	from, end := overlap(p, count, len(m.Entries))
	for source := from; source < end; source++ {
		if err := bySource[source]; err != nil {
			return err
		}
	}
	return nil
}

// left returns the partitions that are not loaded, and the damage to one of them, if any.
func (l *loader) left() (partitions []int, cause error) {
	for p := range l.Initial {
		if l.unloaded(ring.Partition(p)) {
			partitions, cause = append(partitions, p), cmp.Or(cause, l.lossOf(p))
		}
	}
	return partitions, cause
}

// batchReader passes the records of the wanted sources to sink, and returns those that it could not read whole.
type batchReader func(ctx context.Context, want func(source int) bool, sink backup.Sink) (map[int]error, error)

func (l *loader) restore(ctx context.Context, want func(int) bool, sink backup.Sink) (map[int]error, error) {
	if l.Quarantine == nil {
		return nil, l.Snapshots.Read(ctx, l.manifest, want, sink)
	}
	b, err := l.Quarantine.o.Bucket(ctx)
	if err != nil {
		return nil, err
	}
	if l.download != nil {
		b = b.WithCopy(l.download.copy.Load())
	}
	done, err := backup.Restore(ctx, b, l.manifest, want, true, sink)
	faults := map[int]error{}
	for _, f := range done.Faults {
		faults[f.Partition] = f.Err
	}
	return faults, err
}

func (l *loader) rebuild(ctx context.Context, want func(int) bool, sink backup.Sink) (map[int]error, error) {
	return l.damage.lost, l.damage.Read(ctx, l.manifest, want, sink)
}

// fill loads the partitions of a batch whose sources it can read whole, and returns the other sources.
func (l *loader) fill(ctx context.Context, batch []int, read batchReader) (faults map[int]error, err error) {
	sinks, sources := make([]basefile.Sink, len(l.Initial)), map[int]bool{}
	for _, p := range batch {
		if !l.unloaded(ring.Partition(p)) {
			continue
		}
		sinks[p] = l.sink(ctx, ring.Partition(p), int(bytesOf(l.manifest, p, len(sinks))))
		defer sinks[p].Close()
		for source, end := overlap(p, len(sinks), len(l.manifest.Entries)); source < end; source++ {
			sources[source] = true
		}
	}
	add := func(_ context.Context, _ int, items []backup.Item) error { return l.add(sinks, items) }
	faults, err = read(ctx, func(source int) bool { return sources[source] }, add)
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return nil, err
	}
	var attaching errgroup.Group // together, so that they share the log's syncs
	for _, p := range batch {
		if sinks[p] != nil && faultOf(l.manifest, p, len(sinks), faults) == nil {
			attaching.Go(func() error {
				l.attaches <- struct{}{}
				defer func() { <-l.attaches }()
				err := sinks[p].Attach()
				l.filled[p].Store(err == nil)
				return err
			})
		}
	}
	return faults, attaching.Wait()
}

// add passes each record that this node stores to the sink of its partition, if the batch has one.
func (l *loader) add(sinks []basefile.Sink, items []backup.Item) error {
	var records, bytes int64
	for _, item := range items {
		if l.throttled != nil && record.Internal(item.Key) {
			continue // a node that serves has stored its registers already
		}
		p, _, enc, err := l.admit(item.Key, item.Value)
		if enc != nil && sinks[p] != nil {
			records, bytes = records+1, bytes+int64(len(item.Key)+len(enc))
			_, err = sinks[p].Add(item.Key, enc)
		}
		if err != nil {
			return err
		}
	}
	l.records.Add(records)
	l.bytes.Add(bytes)
	return nil
}
