package continuous

import (
	"context"
	"fmt"
	"maps"
	"testing"
	"time"

	"gocloud.dev/blob/memblob"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/record"
)

var cut = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

func at(seconds int) time.Time { return cut.Add(time.Duration(seconds) * time.Second) }

// state is a key's value, or its deletion if that is empty, written at a time.
type state struct {
	key, value string
	written    int
	epoch, era uint32
}

func (s state) item() backup.Item {
	stamp := record.NewStamp(record.Ticks(at(s.written)), 1)
	r := record.Record{
		Kind: record.Value, Value: []byte(s.value), Version: stamp, CAS: stamp, Era: s.era,
		Ballot: record.Ballot{Epoch: max(1, s.epoch), Stamp: stamp},
	}
	if s.value == "" {
		r.Kind = record.Tombstone
	}
	return backup.Item{Key: []byte(s.key), Value: record.Append(nil, []byte(s.key), &r)}
}

// history is a snapshot at cut and the log of cluster "c".
type history struct {
	t          *testing.T
	bucket     *backup.Bucket
	partitions int
	base       backup.Begin
	states     []state
}

func newHistory(t *testing.T, states ...state) *history {
	return &history{
		t: t, bucket: &backup.Bucket{Bucket: memblob.OpenBucket(nil)}, partitions: 8, states: states,
		base: backup.Begin{Cluster: "c", Cut: cut, Partitions: 8},
	}
}

// log writes an object at the end of a watermark of all partitions. Its states were read at that time.
func (h *history) log(from, to int, parts []string, states ...state) string {
	var object backup.LogBuilder
	for _, s := range states {
		it := s.item()
		object.Add(int(ring.PartitionOf(ring.Hash(it.Key), h.partitions)), at(to), it.Key, it.Value)
	}
	w := backup.Watermark{From: at(from), Idle: at(from), To: at(to)}
	for p := range h.partitions {
		w.Partitions = append(w.Partitions, p)
	}
	header := backup.LogHeader{Partitions: h.partitions, Watermarks: []backup.Watermark{w}, Parts: parts}
	o, err := object.Put(h.t.Context(), h.bucket, "c", "n", at(to), header)
	if err != nil {
		h.t.Fatal(err)
	}
	return o.Name
}

func (h *history) readBase(
	ctx context.Context, want func(int) bool, _ bool, sink backup.Sink,
) (done backup.Restored, err error) {
	for _, s := range h.states {
		if p := int(ring.PartitionOf(ring.Hash([]byte(s.key)), h.base.Partitions)); want(p) && err == nil {
			err = sink(ctx, p, []backup.Item{s.item()})
		}
	}
	return done, err
}

// expect restores in one pass and in several.
func (h *history) expect(t time.Time, want map[string]string) (p *Point) {
	h.t.Helper()
	for _, memory := range []int64{0, 1} {
		var err error
		p, err = Open(h.t.Context(), h.bucket, Target{
			Base: &backup.Manifest{Begin: h.base}, Cluster: "c", Time: t, ReadBase: h.readBase, MemoryBytes: memory,
		}, nil)
		if err != nil {
			h.t.Fatal(err)
		}
		got, seen := map[string]string{}, map[string]bool{}
		_, err = p.Read(h.t.Context(), func(int) bool { return true }, false,
			func(_ context.Context, _ int, items []backup.Item) error {
				for _, it := range items {
					var r record.Record
					if err := record.Decode(it.Key, it.Value, &r); err != nil || seen[string(it.Key)] {
						return fmt.Errorf("key %s is damaged or repeated: %v", it.Key, err)
					}
					if seen[string(it.Key)] = true; r.Kind == record.Value && !record.Internal(it.Key) {
						got[string(it.Key)] = string(r.Value)
					}
				}
				return nil
			})
		if err != nil || !maps.Equal(got, want) {
			h.t.Errorf("at %v: %v, %v; want %v", t, got, err, want)
		}
	}
	return p
}

func TestPrecision(t *testing.T) {
	h := newHistory(t, state{key: "a", value: "base", written: -100}, state{key: "b", value: "base", written: -100})
	h.log(0, 5, nil, state{key: "a", value: "first", written: 2}, state{key: "ahead", value: "clock", written: 8})
	h.log(5, 10, nil, state{key: "a", value: "second", written: 9}, state{key: "b", written: 6})
	p := h.expect(at(7), map[string]string{"a": "first", "ahead": "clock"})
	if !p.Complete.Equal(at(5)) || p.Gap != nil {
		t.Errorf("complete until %v: %v", p.Complete, p.Gap)
	}
	h.expect(at(1), map[string]string{"a": "base", "b": "base"})
	if p = h.expect(time.Time{}, map[string]string{"a": "second", "ahead": "clock"}); !p.Complete.Equal(at(10)) {
		t.Errorf("complete until %v", p.Complete)
	}
}

func TestSnapshotWinsOverEarlierLog(t *testing.T) {
	h := newHistory(t, state{key: "a", value: "base", written: -1})
	h.log(-100, -90, nil, state{key: "purged", value: "old", written: -95})
	h.log(-90, -5, nil, state{key: "a", value: "old", written: -6})
	h.expect(time.Time{}, map[string]string{"a": "base"})
}

func TestGaps(t *testing.T) {
	for name, build := range map[string]func(*history){
		"missing object": func(h *history) { h.log(10, 15, nil) },
		"missing part":   func(h *history) { h.log(5, 10, []string{fmt.Sprintf("log/c/0/%d-n", at(9).UnixNano())}) },
		"damaged last object": func(h *history) {
			if err := h.bucket.WriteAll(t.Context(), h.log(5, 10, nil), []byte("junk"), nil); err != nil {
				t.Fatal(err)
			}
		},
	} {
		h := newHistory(t)
		h.log(0, 5, nil)
		build(h)
		if p := h.expect(time.Time{}, nil); p.Gap == nil || !p.Complete.Equal(at(5)) {
			t.Errorf("%s: complete until %v: %v", name, p.Complete, p.Gap)
		}
		if p := h.expect(at(4), nil); p.Gap != nil {
			t.Errorf("%s affects an earlier time: %v", name, p.Gap)
		}
		h.log(0, 20, nil)
		if p := h.expect(time.Time{}, nil); p.Gap != nil || !p.Complete.Equal(at(20)) {
			t.Errorf("%s is not closed: %v", name, p.Gap)
		}
	}
}

// A generation has its own epochs, eras and number of partitions.
func TestLogExtendsEarlierGeneration(t *testing.T) {
	for _, partitions := range []int{2, 32} {
		h, changes, want := newHistory(t), []state(nil), map[string]string{}
		h.base.Cluster, h.partitions = "earlier", partitions
		for i := range 40 {
			key := fmt.Sprint("key", i)
			h.states, want[key] = append(h.states, state{key: key, value: "old", written: -9, epoch: 9, era: 3}), "old"
			if i%2 == 0 {
				changes, want[key] = append(changes, state{key: key, value: "new", written: 1}), "new"
			}
		}
		h.log(0, 5, nil, changes...)
		h.log(5, 10, nil, state{key: "kept", value: "x", written: 9, era: 1},
			state{key: string(record.CutoffKey()), value: string(record.Cutoff{Era: 1}.Encode()), written: 8})
		h.expect(at(7), want)
		h.expect(time.Time{}, map[string]string{"kept": "x"})
	}
}

func TestOriginIsTheBaseUntilTheFirstSnapshot(t *testing.T) {
	h := newHistory(t)
	take := func(cluster, name string) *backup.Manifest {
		p, err := Open(t.Context(), h.bucket, Target{
			Base: &backup.Manifest{Begin: h.base}, Cluster: cluster, ReadBase: h.readBase,
		}, nil)
		if err != nil {
			t.Fatal(err)
		}
		m, err := p.Fold(t.Context(), name, nil)
		if err != nil {
			t.Fatal(err)
		}
		return m
	}
	restarted := func() time.Time { // a node that has not listed the snapshots yet
		l := New(Options{
			Cluster: "c", Origin: "origin", Partitions: 1, Newest: func() time.Time { return time.Time{} },
			Bucket: func(context.Context) (*backup.Bucket, error) { return h.bucket, nil },
		})
		if err := l.findOrigin(t.Context()); err != nil {
			t.Fatal(err)
		}
		return l.RecoveryPoint()
	}
	if origin := take("earlier", "origin"); !restarted().Equal(origin.Cut) {
		t.Errorf("the recovery point is %v, not the origin's cut", restarted())
	}
	if take("c", "own"); !restarted().IsZero() {
		t.Error("the origin is still the base")
	}
}
