package continuous

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"testing"

	"kai/backup"
	"kai/node/internal/bucket/source"
	"kai/node/record"
)

const largeMemory = 32 << 10

// largeHistory has two partitions, whose snapshot and log each exceed largeMemory several times.
func largeHistory(t *testing.T, baseCluster string) (p *Point, want map[string]string) {
	h := newHistory(t)
	h.partitions, h.base.Partitions, h.base.Cluster = 2, 2, baseCluster
	want = map[string]string{}
	var changes []state
	for i := range 1200 {
		key := fmt.Sprint("key", i)
		if i < 1000 {
			want[key] = strings.Repeat("old", 40)
			h.states = append(h.states, state{key: key, value: want[key], written: -9})
		}
		if i%3 != 0 {
			want[key] = strings.Repeat("new", 40)
			changes = append(changes, state{key: key, value: want[key], written: 1})
		}
	}
	open := func(target Target) *Point {
		p, err := Open(t.Context(), h.bucket, target, nil)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	base, err := open(Target{Base: &backup.Manifest{Begin: h.base}, Cluster: baseCluster, ReadBase: h.readBase}).
		Fold(t.Context(), "base", nil)
	if err != nil {
		t.Fatal(err)
	}
	h.log(0, 5, nil, changes...)
	return open(Target{Base: base, Cluster: "c", MemoryBytes: largeMemory}), want
}

// values returns a sink that enters each key's value in got, and fails on a repeated key.
func values(got map[string]string) backup.Sink {
	return func(_ context.Context, _ int, items []backup.Item) error {
		for _, it := range items {
			var r record.Record
			if err := record.Decode(it.Key, it.Value, &r); err != nil || got[string(it.Key)] != "" {
				return fmt.Errorf("key %s is damaged or repeated: %v", it.Key, err)
			}
			got[string(it.Key)] = string(r.Value)
		}
		return nil
	}
}

func everyPartition(int) bool { return true }

func TestLargeLogOfOnePartitionIsReadInBoundedPasses(t *testing.T) {
	p, want := largeHistory(t, "c")
	got := map[string]string{}
	done, err := p.Read(t.Context(), everyPartition, false, func(
		ctx context.Context, i int, items []backup.Item,
	) error {
		logged := 0 // a pass delivers all that it holds of the log at once
		for _, it := range items {
			if source.WrittenAt(it.Value).After(cut) {
				logged += len(it.Key) + len(it.Value)
			}
		}
		if logged > largeMemory {
			t.Errorf("a pass holds %d bytes of the log", logged)
		}
		return values(got)(ctx, i, items)
	})
	if err != nil || !maps.Equal(got, want) || done.Partitions != 2 || done.Records != int64(len(want)) {
		t.Errorf("%d of %d keys: %+v, %v", len(got), len(want), done, err)
	}
}

func TestFoldOfLargePartitions(t *testing.T) {
	for _, baseCluster := range []string{"c", "earlier"} {
		t.Run(baseCluster, func(t *testing.T) {
			p, want := largeHistory(t, baseCluster)
			streamed, readBase := 0, p.ReadBase
			p.ReadBase = func(
				ctx context.Context, want func(int) bool, partial bool, sink backup.Sink,
			) (backup.Restored, error) {
				done, err := readBase(ctx, want, partial, sink)
				streamed += done.Partitions
				return done, err
			}
			source := &foldSource{point: p.rebuildingBase(), fail: func(err error) { t.Error(err) }}
			f, err := source.partition(t.Context(), 0)
			if err != nil || !f.dropped || len(f.records) > 0 {
				t.Errorf("the partition is held: %v", err)
			}
			if streamed < 4 { // more than the checks of two partitions
				t.Errorf("the base was read only %d times without a rebuild, which holds it", streamed)
			}
			m, err := p.Fold(t.Context(), "folded", nil)
			if err != nil {
				t.Fatal(err)
			}
			got := map[string]string{}
			if _, err := backup.Restore(t.Context(), p.bucket, m, everyPartition, false, values(got)); err != nil {
				t.Fatal(err)
			}
			if !maps.Equal(got, want) {
				t.Errorf("the %d keys differ from the expected %d", len(got), len(want))
			}
		})
	}
}

// A node that takes a recovery over starts from the first fold, and a survivor may have uploaded since.
func TestSecondFoldTakesLateUploads(t *testing.T) {
	era := record.EraAfter(at(23)) // of an inherited flush, whose register has not reached the log
	for name, c := range map[string]struct {
		logged []state
		want   map[string]string
	}{
		"no flush": {nil, map[string]string{"a": "new", "b": "old"}},
		"an inherited flush has run": {
			[]state{{key: "k", value: "flushed", written: 1}, {key: "j", value: "kept", written: 4, era: era}},
			map[string]string{"a": "new", "j": "kept"},
		},
	} {
		h := newHistory(t,
			state{key: "a", value: "old", written: -9, epoch: 9}, state{key: "b", value: "old", written: -9})
		h.base.Cluster = "earlier"
		origin := h.fold("origin",
			Target{Base: &backup.Manifest{Begin: h.base}, Cluster: "earlier", ReadBase: h.readBase})
		h.log(0, 5, nil, c.logged...)
		first := h.fold(FoldedPrefix+"first", Target{Base: origin, Cluster: "c"})
		late := state{key: "a", value: "new", written: 7}
		if c.logged != nil {
			late.era = era
		}
		h.log(5, 10, nil, late)
		second, got := h.fold(FoldedPrefix+"second", Target{Base: first, Cluster: "c"}), map[string]string{}
		_, err := backup.Restore(t.Context(), h.bucket, second, everyPartition, false, values(got))
		if err != nil || !maps.Equal(got, c.want) {
			t.Errorf("%s: %v, %v", name, got, err)
		}
	}
}

func (h *history) fold(name string, target Target) *backup.Manifest {
	h.t.Helper()
	p, err := Open(h.t.Context(), h.bucket, target, nil)
	if err != nil {
		h.t.Fatal(err)
	}
	m, err := p.Fold(h.t.Context(), name, nil)
	if err != nil {
		h.t.Fatal(err)
	}
	return m
}
