package backup

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
)

// indexed is a Source that remembers every state of a leaf whose sum it has reported.
type indexed struct {
	*held
	states  map[[2]uint64]map[string]string // by partition and sum
	forgets func() bool
	scans   int
}

func newIndexed(h *held) *indexed {
	return &indexed{held: h, states: map[[2]uint64]map[string]string{}, forgets: func() bool { return false }}
}

func (x *indexed) leaf(p, leaf int) map[string]string {
	state := maps.Clone(x.partitions[p])
	maps.DeleteFunc(state, func(key, _ string) bool { return leafOf(key) != leaf })
	return state
}

func (x *indexed) Sums(ctx context.Context, p int) ([]uint64, error) {
	sums, err := x.held.Sums(ctx, p)
	for leaf, sum := range sums {
		if id := [2]uint64{uint64(p), sum}; x.states[id] == nil {
			x.states[id] = x.leaf(p, leaf)
		}
	}
	return sums, err
}

func (x *indexed) Records(
	ctx context.Context, p int, leaves []int, yield func(Record) error, pause func() error,
) error {
	x.scans++
	return x.held.Records(ctx, p, leaves, yield, pause)
}

func (x *indexed) Changes(
	_ context.Context, p int, since []LeafSum, yield func(Change) error, pause func() error,
) (unknown []int, err error) {
	for _, s := range since {
		before, known := x.states[[2]uint64{uint64(p), s.Sum}]
		if !known && s.Sum != 0 || x.forgets() {
			unknown = append(unknown, s.Leaf)
			continue
		}
		now, keys := x.leaf(p, s.Leaf), x.leaf(p, s.Leaf)
		maps.Copy(keys, before)
		for key := range keys { // a superset of the changes is allowed
			c := Change{Record: Record{Key: []byte(key), Leaf: s.Leaf}, Removed: true}
			if value, ok := now[key]; ok {
				c.Value, c.Sum, c.Removed = []byte(value), hashOf(key, value), false
			}
			if value, ok := before[key]; ok {
				c.Previous = Previous{true, value != "", hashOf(key, value), len(key) + len(value) + 2}
			}
			err = errors.Join(err, yield(c), pause())
		}
	}
	return unknown, err
}

func notTombstone(_, value []byte) bool { return len(value) > 0 }

func layered(b *Bucket, s Source) Options {
	o := options(b, "n1", s)
	o.IsUserRecord = notTombstone
	return o
}

// churn overwrites, deletes, purges and creates n keys.
func (h *held) churn(r *rand.Rand, keys, n int) {
	for range n {
		switch key := fmt.Sprint("key", r.IntN(keys)); r.IntN(5) {
		case 0:
			delete(h.partitions[hashOf(key)%testPartitions], key)
		case 1:
			h.set(key, "")
		default:
			h.set(key, strings.Repeat(fmt.Sprint(r.Uint32()), 1+r.IntN(4)))
		}
	}
}

// Whether changes come from an index or a scan, each snapshot alone restores exactly the source, at a bounded cost.
func TestLayersMatchTheSource(t *testing.T) {
	for name, forgets := range map[string]int{"index": 0, "both": 30, "scan": 100} {
		t.Run(name, func(t *testing.T) {
			r := rand.New(rand.NewPCG(5, uint64(forgets)))
			_, b := newFaultBucket(1)
			b.Key = ringOf(t, 1)
			x := newIndexed(newHeld(800, 30))
			x.forgets = func() bool { return r.IntN(100) < forgets }
			o := layered(b, x)
			last, merges, rewrites := takeWith(t, o, "first"), 0, 0
			for i := range 45 {
				changes := 20
				if i%32 == 31 {
					changes = 600
				}
				x.churn(r, 850, changes)
				if i == 25 {
					clear(x.partitions[3])
				}
				done := takeWith(t, o, fmt.Sprint("s", i))
				if err := remove(t.Context(), b, last.Snapshot, true); err != nil {
					t.Fatal(err)
				}
				same(t, restored(t, b, done.Manifest), x.clone())
				verify(t, b, done.Manifest)
				for p, e := range done.Entries {
					var users, size int64
					for key, value := range x.partitions[p] {
						users, size = users+int64(min(len(value), 1)), size+int64(len(key)+len(value)+2)
					}
					if *e.UserRecords != users || e.Layers > maxLayers || e.Bytes < size || e.Bytes > size+size/10 {
						t.Fatalf("snapshot %d: %+v; want %d user records and %d bytes", i, e, users, size)
					}
					if before := last.Entries[p].Layers; e.Layers == 0 && before > 0 {
						rewrites++
					} else if e.Layers < before {
						merges++
					}
				}
				if t.Failed() {
					t.Fatalf("in snapshot %d", i)
				}
				last = done
			}
			if merges == 0 || rewrites == 0 {
				t.Errorf("%d merges and %d rewrites", merges, rewrites)
			}
		})
	}
}

func TestRestoreRemembersBoundedKeys(t *testing.T) {
	_, b := newFaultBucket(1)
	x, r := newIndexed(newHeld(2000, 40)), rand.New(rand.NewPCG(1, 1))
	o := layered(b, x)
	done := takeWith(t, o, "first")
	for i := range 3 {
		x.churn(r, 2100, 200)
		done = takeWith(t, o, fmt.Sprint("s", i))
	}
	defer func(limit int64) { maxUpperKeys = limit }(maxUpperKeys)
	maxUpperKeys = 15
	same(t, restored(t, b, done.Manifest), x.clone())
	for _, e := range done.Entries {
		whole, err := e.open(t.Context(), b, done.Leaves)
		if err != nil {
			t.Fatal(err)
		}
		var total int64
		for _, part := range whole.split(maxUpperKeys) {
			newer, leaves := keySet{}, map[int]bool{}
			visit := func(r row) { leaves[r.leaf] = true }
			if _, err := part.read(t.Context(), b, newer, visit, func() error { return nil }, nil); err != nil {
				t.Fatal(err)
			}
			if total += int64(len(newer)); int64(len(newer)) > maxUpperKeys && len(leaves) > 1 {
				t.Errorf("partition %d: %d keys are remembered at once", e.Partition, len(newer))
			}
		}
		if total <= maxUpperKeys {
			t.Errorf("partition %d has only %d keys in upper layers", e.Partition, total)
		}
	}
}

func TestOnlyAFullSnapshotScansAndHasNoLayers(t *testing.T) {
	_, b := newFaultBucket(1)
	x := newIndexed(newHeld(1000, 30))
	o := layered(b, x)
	for i, c := range []struct {
		full   bool
		format int
	}{{false, Format}, {false, FormatLayered}, {false, FormatLayered}, {true, Format}} {
		x.set("key1", fmt.Sprint(i))
		x.scans = 0
		announce(t, b, Begin{Snapshot: fmt.Sprint("s", i), Full: c.full})
		done := takeWith(t, o, fmt.Sprint("s", i))
		if done.Format != c.format || (x.scans == 0) != (c.format == FormatLayered) {
			t.Errorf("snapshot %d has format %d after %d scans", i, done.Format, x.scans)
		}
		same(t, restored(t, b, done.Manifest), x.clone())
	}
}

// Deleting a few large values frees their space, although nearly all records are unchanged.
func TestLayersShedDeletedBytes(t *testing.T) {
	_, b := newFaultBucket(1)
	x := newIndexed(newHeld(1000, 30))
	r := rand.NewChaCha8([32]byte{})
	large := make([]byte, 1<<20)
	_, _ = r.Read(large)
	x.set("large", string(large))
	o := layered(b, x)
	takeWith(t, o, "one")
	x.set("large", "")
	takeWith(t, o, "two")
	done, err := Restore(t.Context(), b, takeWith(t, o, "three").Manifest, func(int) bool { return true }, false,
		func(context.Context, int, []Item) error { return nil })
	if err != nil || done.Fetched > 1<<19 {
		t.Errorf("%+v, %v", done, err)
	}
}

// A damaged layer never uncovers the states below it, and the next snapshot replaces it.
func TestDamagedLayer(t *testing.T) {
	for _, scrub := range []bool{true, false} {
		_, b := newFaultBucket(1)
		h := newHeld(1000, 30)
		o := layered(b, h)
		one := takeWith(t, o, "one")
		h.set("key1", "changed")
		two := takeWith(t, o, "two")
		p := int(hashOf("key1") % testPartitions)
		table, err := two.Entries[p].open(t.Context(), b, testLeaves)
		if err != nil {
			t.Fatal(err)
		}
		top := table.frames[slices.IndexFunc(table.frames, func(f frame) bool { return f.layer > 0 })]
		content, _ := b.ReadAll(t.Context(), packKey(top.Pack))
		content[top.Offset] ^= 1
		if err := b.WriteAll(t.Context(), packKey(top.Pack), content, nil); err != nil {
			t.Fatal(err)
		}
		done, err := Restore(t.Context(), b, two.Manifest, func(q int) bool { return q == p }, true,
			func(context.Context, int, []Item) error { return errors.New("records below a damaged layer") })
		if err != nil || len(done.Faults) != 1 {
			t.Errorf("%+v, %v", done, err)
		}
		h.set("key1", "again") // without a scrub, the comparison with the parent finds the damage
		o.ReadBack = scrub
		three := takeWith(t, o, "three")
		if _, named := three.Packs()[top.Pack]; named || three.Damaged != 1 || three.Bytes > one.Bytes/4 {
			t.Errorf("scrub %v: %+v", scrub, three)
		}
		same(t, restored(t, b, three.Manifest), h.clone())
		verify(t, b, three.Manifest)
	}
}

var writeFixture = flag.Bool("write-fixture", false, "write testdata/format3; only for a format that is not released")

// TestFormat3 reads an encrypted bucket with overwritten, deleted and purged keys, and continues it.
func TestFormat3(t *testing.T) {
	const path = "testdata/format3"
	h := newHeld(400, 20)
	steps := []func(){
		func() {},
		func() { h.set("key1", "changed"); h.set("key2", ""); h.set("new", "new") },
		func() { h.set("key1", "again"); delete(h.partitions[hashOf("key2")%testPartitions], "key2") },
	}
	dir := path
	if !*writeFixture {
		dir = t.TempDir()
		if err := os.CopyFS(dir, os.DirFS(path)); err != nil {
			t.Fatal(err)
		}
	}
	opened, err := OpenDir(dir, true)
	if err != nil {
		t.Fatal(err)
	}
	defer opened.Close()
	b := &Bucket{Bucket: opened, Key: ringOf(t, 1)}
	for i, step := range steps {
		if step(); *writeFixture {
			takeWith(t, layered(b, h), fmt.Sprint("s", i))
		}
		m, err := Open(t.Context(), b, fmt.Sprint("s", i))
		if err != nil || i > 0 && m.Format != FormatLayered {
			t.Fatalf("%+v, %v", m, err)
		}
		verify(t, b, m)
		same(t, restored(t, b, m), h.clone())
	}
	if !*writeFixture {
		h.set("key3", "changed")
		same(t, restored(t, b, takeWith(t, layered(b, h), "next").Manifest), h.clone())
	}
}
