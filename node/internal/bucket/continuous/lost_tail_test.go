package continuous

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/source"
	"kai/node/internal/test/mutant"
	"kai/node/record"
)

// logLoose writes an object without watermarks: a part of a round, or the upload of a survivor or a stopping node.
func (h *history) logLoose(when int, node string, read func(state) int, states ...state) string {
	var object backup.LogBuilder
	for _, s := range states {
		it := s.item()
		object.Add(int(ring.PartitionOf(ring.Hash(it.Key), h.partitions)), at(read(s)), it.Key, it.Value)
	}
	header := backup.LogHeader{Partitions: h.partitions}
	o, err := object.Put(h.t.Context(), h.bucket, "c", node, at(when), header)
	if err != nil {
		h.t.Fatal(err)
	}
	return o.Name
}

// snapshot stores the states as the base, which is complete at a time.
func (h *history) snapshot(completed int) *backup.Manifest {
	m := h.fold("base", Target{Base: &backup.Manifest{Begin: h.base}, Cluster: h.base.Cluster, ReadBase: h.readBase})
	m.Completed = at(completed)
	return m
}

// lostCluster builds a random history: writes with a move in between, a snapshot that takes a while, a log that ends at
// any time, and a survivor with stale states and proposals of the old epoch.
func lostCluster(t *testing.T, seed uint64) (*history, *backup.Manifest) {
	r, h := rand.New(rand.NewPCG(seed, 1)), newHistory(t)
	completed, moved, end := r.IntN(40), r.IntN(60)-50, 5*r.IntN(30)-10
	var writes []state
	for when := -60; when < 150; when++ {
		key := 10 + r.IntN(50)
		if when < 0 { // few keys, so that they are overwritten before the snapshot, and some never after it
			key = r.IntN(15)
		}
		s := state{key: fmt.Sprint("key", key), written: when, epoch: 1}
		if r.IntN(5) > 0 {
			s.value = fmt.Sprint("value", when)
		}
		if when > moved {
			s.epoch = 2
		}
		writes = append(writes, s)
	}
	newest := func(from, to int) map[string]state {
		all := map[string]state{}
		for _, s := range writes {
			if from <= s.written && s.written < to {
				all[s.key] = s
			}
		}
		return all
	}
	for _, key := range slices.Sorted(maps.Keys(newest(-60, 150))) {
		if s, ok := newest(-60, r.IntN(completed+1))[key]; ok {
			h.states = append(h.states, s)
		}
	}
	base := h.snapshot(completed)
	// A round polls the journals some time after it began, which is the end of its watermark. The log may have a gap
	// before the snapshot.
	for to, polled, gap := -40, -45, -5*r.IntN(8); to <= end; to += 5 {
		read := max(polled, to+r.IntN(2)*r.IntN(12))
		if states := slices.Collect(maps.Values(newest(polled, read))); to != gap || read > 0 {
			part := h.logLoose(read, fmt.Sprint("slow", to), func(state) int { return read }, states...)
			h.log(to-5, to, []string{part})
		}
		polled = read
	}
	last := r.IntN(200) - 50
	stale := slices.Collect(maps.Values(newest(last-20, last)))
	for range 5 {
		stale = append(stale, state{key: fmt.Sprint("key", r.IntN(60)), value: "never chosen", written: 150, epoch: 1})
	}
	h.logLoose(151, "survivor", func(s state) int { return []int{s.written, 151}[seed%2] }, stale...)
	return h, base
}

// compareTail fails unless the tail of a point reads like the point.
func compareTail(h *history, base *backup.Manifest, memory int64) (*backup.Tail, error) {
	ctx := h.t.Context()
	p, err := Open(ctx, h.bucket, Target{Base: base, Cluster: "c", MemoryBytes: memory}, nil)
	if err != nil {
		return nil, err
	}
	want, got := map[string]string{}, map[string]string{}
	if _, err := p.Read(ctx, everyPartition, false, values(want)); err != nil {
		return nil, err
	}
	tail, err := p.Tail(ctx, "seal")
	if err != nil {
		return nil, err
	}
	name, err := backup.PutTail(ctx, h.bucket, base.Snapshot, "seal", *tail)
	if err != nil {
		return nil, err
	}
	reader, _, err := source.Open(ctx, h.bucket, name)
	if err == nil {
		_, err = reader.Read(ctx, everyPartition, false, values(got))
	}
	for _, all := range []map[string]string{got, want} { // a tail has tombstones for the values that were flushed
		maps.DeleteFunc(all, func(_, value string) bool { return value == "" })
	}
	if err == nil && !maps.Equal(got, want) {
		err = fmt.Errorf("the tail differs from the point: %v instead of %v", got, want)
	}
	return tail, errors.Join(err, backup.CheckResumable(ctx, h.bucket, name))
}

func compareRandomTails(t *testing.T) error {
	for seed := range uint64(60) {
		h, base := lostCluster(t, seed)
		for _, memory := range []int64{0, 4 << 10} { // the second try finds the objects of the first
			if _, err := compareTail(h, base, memory); err != nil {
				return fmt.Errorf("seed %d: %w", seed, err)
			}
		}
	}
	return nil
}

func TestTailOfALostClusterReadsLikeItsFold(t *testing.T) {
	if err := compareRandomTails(t); err != nil {
		t.Error(err)
	}
}

func TestMutantsOfALostTail(t *testing.T) {
	for _, name := range []string{
		"continuous.CompareLoose", "continuous.LogPassesBase", "continuous.CompareOldEpochs",
		"continuous.KeepEarlyRounds", "continuous.ConnectEarlyRounds",
	} {
		t.Run(name, func(t *testing.T) {
			mutant.Catch(t, "the tail differs", func() error { return compareRandomTails(t) }, name)
		})
	}
}

func TestTailOfALostClusterAppliesAFlush(t *testing.T) {
	era := record.EraAfter(at(8))
	for _, took := range []string{"c", "earlier"} {
		h := newHistory(t, state{key: "a", value: "old", written: -9}, state{key: "b", value: "old", written: -9})
		h.base.Cluster = took
		base := h.snapshot(1)
		h.log(-5, 5, nil, state{key: "a", value: "flushed", written: 1})
		h.log(5, 60, nil, state{key: "kept", value: "x", written: 50, era: era},
			state{key: string(record.CutoffKey()), value: string(record.Cutoff{Era: era}.Encode()), written: 8})
		if tail, err := compareTail(h, base, 0); err != nil || tail.Logs[0].Era != era {
			t.Errorf("a snapshot of %s: %+v, %v", took, tail, err)
		}
	}
}

// A busy cluster's last writes are newer than anything in the snapshot, so only the flush register is looked up.
func TestTailOfABusyClusterHardlyReadsItsSnapshot(t *testing.T) {
	h := newHistory(t)
	var logged, last []state
	for i := range 20_000 {
		key := fmt.Sprint("key", i)
		h.states = append(h.states, state{key: key, value: fmt.Sprint(rand.Uint64(), rand.Uint64()), written: -9})
		if i < 200 {
			logged = append(logged, state{key: key, value: "logged", written: 100})
			last = append(last, state{key: key, value: "last", written: 106})
		}
	}
	base := h.snapshot(20)
	h.log(-5, 105, nil, logged...)
	h.logLoose(107, "survivor", func(state) int { return 107 }, last...)
	h.bucket.Downloaded = new(atomic.Int64)
	p, err := Open(t.Context(), h.bucket, Target{Base: base, Cluster: "c"}, nil)
	if err == nil {
		_, err = p.Tail(t.Context(), "seal")
	}
	var stored int64
	for _, size := range base.Packs() {
		stored += size
	}
	if read := h.bucket.Downloaded.Load(); err != nil || read > stored/20 {
		t.Errorf("%d of %d bytes were read: %v", read, stored, err)
	}
}

// A pack of the newest snapshot is damaged, but an older snapshot has the same records.
func TestTailRebuildsWhatItMustCompare(t *testing.T) {
	h := newHistory(t, state{key: "a", value: "base", written: -1})
	older := h.snapshot(1)
	begin := backup.Begin{
		Cluster: "c", Snapshot: "newest", Partitions: 8, Leaves: older.Leaves, Full: true,
		Cut: older.Cut.Add(time.Second),
	}
	err := backup.Announce(t.Context(), h.bucket, &begin, time.Since(cut)+time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	p, err := Open(t.Context(), h.bucket, Target{Base: older, Cluster: "c"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	done, err := backup.New(backup.Options{
		Bucket: h.bucket, Cluster: "c", Node: "n", Partitions: 8, Leaves: older.Leaves,
		Logger: slog.New(slog.DiscardHandler),
		Source: &foldSource{point: p, fail: func(err error) { t.Error(err) }}, Patience: time.Hour, JoinOnly: true,
	}).Take(t.Context(), "newest", func(int) time.Duration { return 0 })
	if err != nil {
		t.Fatal(err)
	}
	h.destroyPacks(done.Manifest)
	h.logLoose(3, "survivor", func(state) int { return 3 }, state{key: "a", value: "stale", written: -5})
	if p, err = Open(t.Context(), h.bucket, Target{Base: done.Manifest, Cluster: "c"}, nil); err != nil {
		t.Fatal(err)
	}
	tail, err := p.Tail(t.Context(), "seal")
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]string{}
	r := source.Reader{Bucket: h.bucket, Partitions: 8, Tail: &source.Tail{Tail: *tail}}
	if _, err := r.Read(t.Context(), everyPartition, false, values(got)); err != nil || got["a"] != "base" {
		t.Errorf("%v, %v", got, err)
	}
}

func (h *history) destroyPacks(m *backup.Manifest) {
	for id := range m.Packs() {
		name := "packs/" + id.String()[:2] + "/" + id.String() + ".kp"
		if err := h.bucket.WriteAll(h.t.Context(), name, make([]byte, 10_000), nil); err != nil {
			h.t.Fatal(err)
		}
	}
}

func TestNoTailOverAGapOrDamage(t *testing.T) {
	h := newHistory(t, state{key: "a", value: "base", written: -1})
	base := h.snapshot(1)
	h.logLoose(3, "survivor", func(state) int { return 3 }, state{key: "a", value: "stale", written: -5})
	tail := func() error {
		p, err := Open(t.Context(), h.bucket, Target{Base: base, Cluster: "c"}, nil)
		if err == nil {
			p.knownFlush = &flushRegister{written: time.Now()}
			_, err = p.Tail(t.Context(), "seal")
		}
		return err
	}
	h.destroyPacks(base)
	if err := tail(); !backup.IsDamage(err) {
		t.Errorf("a stale state was not compared with a damaged snapshot: %v", err)
	}
	if h.log(10, 15, nil); !errors.Is(tail(), ErrNeedsFold) {
		t.Error("a log with a gap has a tail")
	}
}
