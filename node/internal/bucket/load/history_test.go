package load

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"gocloud.dev/blob"
	"gocloud.dev/blob/memblob"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/source"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// generation is the records of a cluster, as a backup.Source. It shares no merge rule with the code under test.
type generation struct {
	backup.NoChangeIndex
	id         string
	partitions int
	era        uint32
	records    map[string]record.Record
}

func (g *generation) Era() uint32                   { return g.era }
func (g *generation) LearnEra(ring.Partition) error { return nil }

func (g *generation) partitionOf(key string) int {
	return int(ring.PartitionOf(ring.Hash([]byte(key)), g.partitions))
}

func (g *generation) in(p int) (all []backup.Record) {
	for _, key := range slices.Sorted(maps.Keys(g.records)) {
		if r, hash := g.records[key], ring.Hash([]byte(key)); g.partitionOf(key) == p {
			all = append(all, backup.Record{
				Key: []byte(key), Value: record.Append(nil, []byte(key), &r),
				Leaf: message.Leaf(hash), Sum: message.Term(hash, r.Ballot),
			})
		}
	}
	slices.SortStableFunc(all, func(a, b backup.Record) int { return a.Leaf - b.Leaf })
	return all
}

func (g *generation) Sums(_ context.Context, p int) ([]uint64, error) {
	sums := make([]uint64, message.Leaves)
	for _, r := range g.in(p) {
		sums[r.Leaf] += r.Sum
	}
	return sums, nil
}

func (g *generation) Records(
	_ context.Context, p int, leaves []int, yield func(backup.Record) error, _ func() error,
) error {
	for _, r := range g.in(p) {
		if slices.Contains(leaves, r.Leaf) {
			if err := yield(r); err != nil {
				return err
			}
		}
	}
	return nil
}

// snapshot stores a snapshot. Unless origin is empty, every partition refers to that instead.
func (g *generation) snapshot(t *testing.T, b *backup.Bucket, name, origin string) *backup.Manifest {
	t.Helper()
	_, err := backup.New(backup.Options{
		Bucket: b, Cluster: g.id, Node: "a", Partitions: g.partitions, Leaves: message.Leaves,
		Source: archive.WithoutFlushed(g, g), Era: g.Era, IsUserRecord: archive.IsUserRecord,
		Patience: time.Hour, Look: time.Millisecond, Logger: discard,
		Unavailable: func(context.Context, int) (string, bool, error) { return origin, origin != "", nil },
	}).Take(t.Context(), name, func(int) time.Duration { return 0 })
	check(t, err)
	m, err := backup.Open(t.Context(), b, name)
	check(t, err)
	return m
}

// visible returns what clients can see of each key.
func (g *generation) visible() map[string]string {
	seen := map[string]string{}
	for key, r := range g.records {
		if r.Flush([]byte(key), g.era); r.Live(uint32(time.Now().Unix())) && !record.Internal([]byte(key)) {
			seen[key] = fmt.Sprintf("%q, flags %d, expiry %d, cas %d", r.Value, r.Flags, r.Expiry, r.CAS)
		}
	}
	return seen
}

// add is a backup.Sink for one caller at a time.
func (g *generation) add(_ context.Context, _ int, items []backup.Item) error {
	for _, it := range items {
		var r record.Record
		if err := record.Decode(it.Key, slices.Clone(it.Value), &r); err != nil {
			return err
		}
		g.records[string(it.Key)] = r
	}
	return nil
}

const historyKeys = 120

func historyKey(i int) string { return fmt.Sprint("key", i) }

// history is a random life of some generations. The first takes the snapshots "older" and "s". What follows is in a
// tail of "s", if there is any.
type history struct {
	*generation // the last one, which has yet to start

	t      *testing.T
	random *rand.Rand
	bucket *backup.Bucket
	epoch  uint32
	// clock is the time of the last write, and latest the highest so far.
	clock, latest time.Time

	base *backup.Manifest
	// basePacks are the packs that "s" has added.
	basePacks []string
	// origin names what the last generation starts from.
	origin string
	// covers names the features that the history has.
	covers map[string]bool
}

func newHistory(t *testing.T, seed uint64) *history {
	h := &history{
		t: t, random: rand.New(rand.NewPCG(seed, 0)), bucket: &backup.Bucket{Bucket: memblob.OpenBucket(nil)},
		epoch: 1, clock: time.Unix(1760000000, 0), origin: "s", covers: map[string]bool{},
	}
	h.generation = &generation{id: "0", partitions: 1 << h.random.IntN(3), records: map[string]record.Record{}}
	h.run(200)
	h.snapshot(t, h.bucket, "older", "")
	h.upload(h.run(30), time.Now())

	var logs []backup.TailLog
	generations := []int{0, 1, 2, 4, 7}[seed%5]
	// The snapshot's register may still show a delayed flush that has run. The next generation runs it again.
	inherits := record.TimedEra(h.era) && generations != 1 && h.random.IntN(2) == 0
	if inherits {
		h.covers["an inherited flush"] = true
		pending := record.Cutoff{Delay: time.Hour, Due: h.clock, Next: h.era, Sequence: 1}
		key := h.put(string(record.CutoffKey()), record.Record{Kind: record.Value, Value: pending.Encode()})
		h.upload([]string{key}, time.Now())
	}
	older := packsOf(t, h.bucket)
	h.base = h.snapshot(t, h.bucket, "s", "")
	h.basePacks = packsOf(t, h.bucket, older...)
	h.covers["layers"] = slices.ContainsFunc(h.base.Entries, func(e backup.Entry) bool { return e.Layers > 1 })

	for i := range max(1, generations) {
		if i < generations && !inherits {
			logs = h.hibernate(logs)
		}
		h.resume(inherits)
		inherits = false
	}
	return h
}

// put stores the next state of a key, and returns the key.
func (h *history) put(key string, r record.Record) string {
	h.clock = h.clock.Add(time.Duration(1+h.random.IntN(20)) * time.Millisecond)
	if h.clock.After(h.latest) {
		h.latest = h.clock
	}
	stamp := record.NewStamp(record.Ticks(h.clock), 1)
	r.Ballot, r.Version = record.Ballot{Epoch: h.epoch, Stamp: stamp}, stamp
	if r.CAS == 0 {
		r.CAS = stamp
	}
	if !record.Internal([]byte(key)) {
		r.Era = h.era
	}
	h.records[key] = r
	return key
}

// run performs random operations, and returns the keys that they have changed.
func (h *history) run(operations int) (changed []string) {
	for range operations {
		key := historyKey(h.random.IntN(historyKeys))
		old := h.records[key]
		old.Flush([]byte(key), h.era)
		expiry := uint32(0)
		if in := []time.Duration{0, 0, time.Hour, -time.Second, -time.Hour}[h.random.IntN(5)]; in != 0 {
			expiry = uint32(time.Now().Add(in).Unix())
		}
		switch n := h.random.IntN(100); {
		case n < 1:
			h.flush()
		case n < 4: // a move, after which a ballot may be higher despite an earlier timestamp
			h.epoch, h.clock = h.epoch+1, h.clock.Add(-time.Second)
		case n < 20:
			changed = append(changed, h.put(key, record.Record{Kind: record.Tombstone}))
		case n < 35 && old.Kind == record.Value: // a touch keeps the cas token
			old.Expiry = expiry
			changed = append(changed, h.put(key, old))
		default:
			value := fmt.Appendf(nil, "%x", h.random.Uint64())
			r := record.Record{Kind: record.Value, Value: value, Flags: h.random.Uint32(), Expiry: expiry}
			changed = append(changed, h.put(key, r))
		}
	}
	return changed
}

// flush starts a counted era, as earlier cluster versions do, or a timed one.
func (h *history) flush() {
	if h.era++; h.random.IntN(3) > 0 {
		h.era = max(h.era, record.EraAfter(h.latest))
	}
}

// upload stores a log object with the current states of some keys.
func (h *history) upload(keys []string, at time.Time) backup.TailObject {
	var object backup.LogBuilder
	var partitions backup.Bitmap
	for _, key := range keys {
		r := h.records[key]
		object.Add(h.partitionOf(key), at, []byte(key), record.Append(nil, []byte(key), &r))
		partitions.Add(h.partitionOf(key))
	}
	o, err := object.Put(h.t.Context(), h.bucket, h.id, "a", at, backup.LogHeader{Partitions: h.partitions})
	check(h.t, err)
	return backup.TailObject{Name: o.Name, Size: o.Size, Records: int64(len(keys)), Partitions: partitions}
}

// hibernate runs a generation, and stores the tail with which it ends.
func (h *history) hibernate(earlier []backup.TailLog) []backup.TailLog {
	log := backup.TailLog{Cluster: h.id}
	for range h.random.IntN(9) { // dated so that a rebuild of the base does not take them for a part of it
		log.Objects = append(log.Objects, h.upload(h.run(8), time.Now().Add(2*backup.LogOverlap)))
	}
	log.Era = h.era
	tail := backup.Tail{Cluster: h.base.Cluster, Cut: time.Now(), Logs: append(earlier, log)}
	name, err := backup.PutTail(h.t.Context(), h.bucket, "s", "a", tail)
	check(h.t, err)
	h.origin, h.covers["a tail"] = name, true
	h.covers["a flush in a tail"] = h.covers["a flush in a tail"] || h.id != "0" && h.era != 0
	compacted := func(l backup.TailLog) bool { return l.Compacted() }
	h.covers["a compacted tail"] = slices.ContainsFunc(earlier, compacted)

	// The next generation compacts the tail, and extends the result.
	_, err = source.Compaction{Bucket: h.bucket, Node: "a", ObjectBytes: 2 << 10}.Run(h.t.Context(), name)
	check(h.t, err)
	next, err := source.OpenCompacted(h.t.Context(), h.bucket, name)
	check(h.t, err)
	return next.Logs
}

// resume replaces the generation by the next, which has the values that were not flushed.
func (h *history) resume(inheritsFlush bool) {
	next := &generation{id: h.id + "1", partitions: h.partitions, records: map[string]record.Record{}}
	if inheritsFlush {
		next.era = h.era
	}
	if h.random.IntN(4) == 0 {
		next.partitions = 1 << h.random.IntN(4)
	}
	for key, r := range h.records {
		if r.Flush([]byte(key), h.era); r.Kind == record.Value && !record.Internal([]byte(key)) {
			if r.Ballot.Epoch = 1; r.Era != next.era {
				r.Era = 0
			}
			next.records[key] = r
		}
	}
	h.generation, h.epoch, h.clock = next, 1, h.latest.Add(time.Minute)
	h.latest = h.clock
	h.covers["another partition count"] = next.partitions != h.base.Partitions
}

// packsOf lists the packs of a bucket, apart from some.
func packsOf(t *testing.T, b *backup.Bucket, except ...string) (names []string) {
	found, _, err := b.ListPage(t.Context(), blob.FirstPageToken, 1000, &blob.ListOptions{Prefix: "packs/"})
	check(t, err)
	for _, o := range found {
		if !slices.Contains(except, o.Key) {
			names = append(names, o.Key)
		}
	}
	return names
}
