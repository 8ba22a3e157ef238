package load

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"testing"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/rebuild"
	"kai/node/internal/bucket/source"
	"kai/node/record"
)

// A restore, a resume and a rebuild each have merge rules of their own. Clients must not be able to tell them apart.
func TestResumesAndRebuildsAgreeWithTheReader(t *testing.T) {
	const histories = 40
	covered, ran := map[string]bool{}, 0
	for seed := range uint64(histories) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			ran++
			h := newHistory(t, seed)
			if err := h.compareAll(); err != nil {
				t.Error(err)
			}
			for feature, has := range h.covers {
				covered[feature] = covered[feature] || has
			}
		})
	}
	for _, feature := range []string{
		"layers", "a tail", "a flush in a tail", "an inherited flush", "a compacted tail", "another partition count",
		"a lazy load", "a lazy load with a tail", "an eager load", "a load without base files", "a withheld load",
		"an inherited register",
	} {
		if ran == histories && !covered[feature] {
			t.Errorf("no history has %s", feature)
		}
	}
}

// compareAll reads the last generation's origin in every way. It damages the bucket.
func (h *history) compareAll() error {
	read := h.compare("the reader", h.read(nil))
	loaded, err := h.load()
	return errors.Join(read, err, h.rebuildFirstSnapshot(loaded), h.rebuildUnavailable(), h.rebuildBase())
}

// compare returns an error unless clients see in got what they saw before the hibernation.
func (h *history) compare(who string, got *generation) error {
	have, want := got.visible(), h.visible()
	for i := range historyKeys {
		if key := historyKey(i); have[key] != want[key] {
			return fmt.Errorf("%s: %s is [%s], want [%s]", who, key, have[key], want[key])
		}
	}
	return nil
}

// empty returns the last generation without records.
func (h *history) empty() *generation {
	return &generation{id: h.id, partitions: h.partitions, era: h.era, records: map[string]record.Record{}}
}

// memory returns the default bound for logged records, or one that takes several passes.
func (h *history) memory() int64 { return int64(h.random.IntN(2)) * 4 << 10 }

// read returns the result of source.Reader. base, unless it is nil, replaces the reader of the snapshot.
func (h *history) read(base source.ReadFunc) *generation {
	r, _, err := source.Open(h.t.Context(), h.bucket, h.origin)
	check(h.t, err)
	if r.MemoryBytes = h.memory(); base != nil {
		r.Base = base
	}
	got := h.empty()
	_, err = r.Read(h.t.Context(), func(int) bool { return true }, false, got.add)
	check(h.t, err)
	return got
}

// load resumes a real node in one of four ways, and returns what it has stored.
func (h *history) load() (stored *generation, err error) {
	t, n := h.t, newNode(h.t, h.bucket, h.partitions)
	defer n.stop()
	n.Resumed = func(context.Context) (bool, error) { return true, nil }
	n.Quarantine = NewQuarantine(QuarantineOptions{
		Self: n.Self, Founding: n.Founding, Table: n.Table, Replica: n.replica, Logger: discard,
		Bucket: func(context.Context) (*backup.Bucket, error) { return h.bucket, nil },
	})
	if backup.IsTail(h.origin) {
		n.Tail = n.tailOptions(h.origin, h.memory())
	}
	how, load := "an eager load", Load
	switch h.random.IntN(5) {
	case 0:
		how = "a load without base files"
		n.noFiles.Store(true)
	case 1:
		how, load = "a withheld load", loadWithheld
	case 2, 3:
		n.Background, n.LazyFrom = NewBackground(n.replica), 1
	}
	check(t, load(t.Context(), n.Options))
	if n.Background.Status() != nil {
		how = "a lazy load"
		h.covers["a lazy load with a tail"] = n.Tail != nil
		err = h.compare("a lookup during a lazy load", h.lookUp(n))
	}
	check(t, n.Background.Run(t.Context()))
	h.covers[how], stored = true, h.empty()
	n.scan(t, func(p ring.Partition, key, enc []byte) {
		check(t, stored.add(t.Context(), int(p), []backup.Item{{Key: key, Value: enc}}))
	})
	for key, r := range stored.records { // otherwise the next write or flush would have no effect
		if r.Ballot.Epoch != 1 || r.Era != 0 && r.Era != h.era {
			return stored, fmt.Errorf("%s: %s has epoch %d and era %d", how, key, r.Ballot.Epoch, r.Era)
		}
	}
	return stored, errors.Join(err, h.compare(how, stored))
}

// lookUp reads each key through the replica.
func (h *history) lookUp(n *testNode) *generation {
	got := h.empty()
	for i := range historyKeys {
		if enc := (lazyNode{testNode: n}).read(historyKey(i)); enc != "" {
			check(h.t, got.add(h.t.Context(), 0, []backup.Item{{Key: []byte(historyKey(i)), Value: []byte(enc)}}))
		}
	}
	return got
}

// rebuildFirstSnapshot loses the packs of a snapshot of the resumed node, which leaves only the origin to rebuild it.
func (h *history) rebuildFirstSnapshot(loaded *generation) error {
	founding, err := json.Marshal(ring.Founding{Snapshot: h.origin})
	check(h.t, err)
	registration := backup.Founded{Name: "kai", Generation: 2, Cluster: h.id, Founding: founding}
	_, err = backup.Found(h.t.Context(), h.bucket, registration)
	check(h.t, err)
	older := packsOf(h.t, h.bucket)
	m := loaded.snapshot(h.t, h.bucket, "first", "")
	h.remove(packsOf(h.t, h.bucket, older...))

	// The one intended difference: a load rewrites the value of an inherited flush register. Sums do not cover values,
	// so a rebuild gives that partition up, and does not deliver the origin's register.
	register, got := string(record.CutoffKey()), h.empty()
	if _, inherited := loaded.records[register]; !inherited {
		return h.rebuild("a rebuild from the origin", m)
	}
	h.covers["an inherited register"] = true
	home := h.partitionOf(register)
	if h.rebuildInto(m, func(p int) bool { return p == home }, got.add) == nil || len(got.records) > 0 {
		return errors.New("the partition of an inherited flush register was rebuilt from the origin")
	}
	for key, r := range loaded.records {
		if h.partitionOf(key) == home {
			got.records[key] = r
		}
	}
	err = h.rebuildInto(m, func(p int) bool { return p != home }, got.add)
	return errors.Join(err, h.compare("a rebuild from the origin", got))
}

// rebuildUnavailable reads a snapshot of a cluster that could load none of its partitions.
func (h *history) rebuildUnavailable() error {
	unloaded := h.empty()
	unloaded.id += "-unloaded"
	return h.rebuild("a rebuild of unavailable partitions", unloaded.snapshot(h.t, h.bucket, "unavailable", h.origin))
}

func (h *history) rebuild(who string, m *backup.Manifest) error {
	got := h.empty()
	if err := h.rebuildInto(m, func(int) bool { return true }, got.add); err != nil {
		return fmt.Errorf("%s: %w", who, err)
	}
	return h.compare(who, got)
}

// rebuildBase loses the packs that the base has added to the older snapshot, so that the log has to replace them.
func (h *history) rebuildBase() (err error) {
	const who = "a rebuild from an older snapshot and the log"
	h.remove(h.basePacks)
	got := h.read(func(_ context.Context, want func(int) bool, _ bool, sink backup.Sink) (backup.Restored, error) {
		if lost := h.rebuildInto(h.base, want, sink); lost != nil {
			err = fmt.Errorf("%s: %w", who, lost)
		}
		return backup.Restored{}, nil
	})
	if err != nil {
		return err
	}
	return h.compare(who, got)
}

// rebuildInto fails if a wanted partition is lost.
func (h *history) rebuildInto(m *backup.Manifest, want func(int) bool, sink backup.Sink) error {
	var o rebuild.Options
	for p := range m.Partitions {
		if want(p) {
			o.Partitions = append(o.Partitions, p)
		}
	}
	result, err := rebuild.Read(h.t.Context(), h.bucket, m, o, sink)
	if check(h.t, err); len(result.Lost) > 0 {
		return fmt.Errorf("%d of %d partitions are lost", len(result.Lost), m.Partitions)
	}
	return nil
}

func (h *history) remove(packs []string) {
	for _, name := range packs {
		check(h.t, h.bucket.Delete(h.t.Context(), name))
	}
}
