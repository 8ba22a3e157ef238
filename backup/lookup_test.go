package backup

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
)

// lookups reads single keys of one snapshot, and counts what that costs.
type lookups struct {
	t       *testing.T
	meter   *meter
	bucket  *Bucket
	indexes []*Index
}

func openLookups(t *testing.T, m *meter, b *Bucket, manifest *Manifest) lookups {
	t.Helper()
	indexes, errs := OpenKeyIndexes(t.Context(), b, manifest, 0, testPartitions)
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
	m.take()
	return lookups{t, m, b, indexes}
}

func (l lookups) get(key string) (value string, found bool, cost usage, err error) {
	plan, err := l.indexes[hashOf(key)%testPartitions].Lookup(leafOf(key), []byte(key))
	if err != nil {
		return "", false, cost, err
	}
	counting := *l.bucket
	counting.Downloaded = new(atomic.Int64)
	items, err := plan.Read(l.t.Context(), &counting)
	if i := slices.IndexFunc(items, func(it Item) bool { return string(it.Key) == key }); i >= 0 {
		value, found = string(items[i].Value), true
	}
	cost = l.meter.take()
	cost.packBytes = counting.Downloaded.Load() // the meter counts whole objects
	return value, found, cost, err
}

// match compares every step-th key with the source, and returns the requests for hits and misses, and the largest read.
func (l lookups) match(h *held, keys, step int) (hits, hitReads, missReads int, largest int64) {
	l.t.Helper()
	for i := 0; i < keys; i += step {
		key := fmt.Sprint("key", i)
		want, exists := h.partitions[hashOf(key)%testPartitions][key]
		got, found, cost, err := l.get(key)
		if err != nil || got != want || found != exists {
			l.t.Fatalf("%s has %d bytes (%v, %v), want %d (%v)", key, len(got), found, err, len(want), exists)
		}
		if exists {
			hits, hitReads = hits+1, hitReads+cost.reads[packsDir]
		} else {
			missReads += cost.reads[packsDir]
		}
		largest = max(largest, cost.packBytes/int64(max(1, cost.reads[packsDir])))
	}
	return hits, hitReads, missReads, largest
}

func TestLookupReadsOneBlockOfALargeLeaf(t *testing.T) {
	for name, key := range map[string]*Key{"plain": nil, "encrypted": ringOf(t, 1)} {
		t.Run(name, func(t *testing.T) {
			const keys = 20_000 // a leaf has 160 kB
			m, b := newMeter()
			b.Key = key
			h := newHeld(keys, 1000)
			done := takeWith(t, layered(b, h), "first")
			hits, hitReads, missReads, largest := openLookups(t, m, b, done.Manifest).match(h, 2*keys, 13)
			if hitReads > hits*101/100 || missReads > hits/100 || largest > 20_000 {
				t.Errorf("%d hits take %d reads of up to %d bytes, and as many misses %d",
					hits, hitReads, largest, missReads)
			}
			same(t, restored(t, b, done.Manifest), h.clone())
			verify(t, b, done.Manifest)
		})
	}
}

// Keys are overwritten, removed and created again, while layers are merged, tables are merged, and packs are pruned.
func TestLookupReadsOneLayer(t *testing.T) {
	const keys = 3000
	r := rand.New(rand.NewPCG(7, 7))
	m, b := newMeter()
	x := newIndexed(newHeld(keys, 1000))
	o, deepest := layered(b, x), 0
	last := takeWith(t, o, "first")
	for i := range 20 {
		x.churn(r, 300, 150)
		done := takeWith(t, o, fmt.Sprint("s", i))
		if err := remove(t.Context(), b, last.Snapshot, true); err != nil {
			t.Fatal(err)
		}
		last, deepest = done, max(deepest, done.Entries[0].Layers)
		if hits, reads, _, _ := openLookups(t, m, b, done.Manifest).match(x.held, 400, 1); reads > hits*101/100 {
			t.Fatalf("snapshot %d: %d hits take %d reads", i, hits, reads)
		}
	}
	if deepest < 10 {
		t.Errorf("at most %d layers were tested", deepest)
	}
}

// Blocks are compressed separately, so they grow with the compression of their records.
func TestBlocksKeepTheCompressionOfSimilarValues(t *testing.T) {
	common := newHeld(1, 2000).partitions[hashOf("key0")%testPartitions]["key0"]
	h, r := newHeld(0, 0), rand.New(rand.NewPCG(1, 1))
	for i := range 20_000 {
		h.set(fmt.Sprint("key", i), fmt.Sprint(common, r.Uint64()))
	}
	_, b := newMeter()
	var raw, stored int64
	for _, e := range takeWith(t, layered(b, h), "first").Entries[testPartitions/2:] {
		raw, stored = raw+e.Bytes, stored+e.Uploaded
	}
	if raw < 25*stored { // blocks of 16 KiB would give 8
		t.Errorf("%d bytes are stored as %d", raw, stored)
	}
}

// withoutLocatorPacks returns m as an earlier release would continue it, which does not know the locators' packs.
func withoutLocatorPacks(t *testing.T, b *Bucket, m *Manifest) *Manifest {
	stripped := *m
	stripped.Entries = slices.Clone(m.Entries)
	for i, e := range m.Entries {
		table, err := e.open(t.Context(), b, m.Leaves)
		if err != nil {
			t.Fatal(err)
		}
		refs := locatorRefs(table.frames)
		if len(refs) == 0 {
			t.Fatalf("partition %d has only inline locators", i)
		}
		stripped.Entries[i].Packs = slices.DeleteFunc(slices.Clone(e.Packs), func(p Pack) bool {
			return slices.ContainsFunc(refs, func(r Ref) bool { return r.Pack == p.ID })
		})
	}
	return &stripped
}

func TestLookupReadsTheLeafWithoutUsableLocators(t *testing.T) {
	const keys = 24_000
	m, b := newMeter()
	h := newHeld(keys, 20)
	manifest := takeWith(t, layered(b, h), "first").Manifest
	check := func(t *testing.T, manifest *Manifest) {
		if hits, _, missReads, _ := openLookups(t, m, b, manifest).match(h, 2*keys, 101); missReads < hits/2 {
			t.Errorf("misses take only %d reads, so locators were used", missReads)
		}
	}
	t.Run("an earlier release has dropped them", func(t *testing.T) { check(t, withoutLocatorPacks(t, b, manifest)) })
	t.Run("they are damaged", func(t *testing.T) {
		for _, e := range manifest.Entries {
			table, err := e.open(t.Context(), b, manifest.Leaves)
			if err != nil {
				t.Fatal(err)
			}
			for _, r := range locatorRefs(table.frames) {
				m.with(func() { m.objects[packKey(r.Pack)].content[r.Offset+r.Length/2] ^= 1 })
			}
		}
		check(t, manifest)
	})
}

func TestDamagedBlockIsNoAbsentKey(t *testing.T) {
	m, b := newMeter()
	h := newHeld(4000, 1000)
	manifest := takeWith(t, layered(b, h), "first").Manifest
	l := openLookups(t, m, b, manifest)
	m.with(func() {
		for name, o := range m.objects {
			for i := 0; strings.HasPrefix(name, packsDir) && i < len(o.content); i += 100 {
				o.content[i] ^= 1
			}
		}
	})
	for i := range 100 {
		if _, _, _, err := l.get(fmt.Sprint("key", i)); !IsDamage(err) {
			t.Fatalf("key %d: %v", i, err)
		}
	}
}

func TestMovedIndexDetectsAFaultyFile(t *testing.T) {
	m, b := newMeter()
	h := newHeld(2000, 100)
	l := openLookups(t, m, b, takeWith(t, layered(b, h), "first").Manifest)
	files := make([][]byte, testPartitions)
	for p, x := range l.indexes {
		moved, err := x.Moved(func(content []byte) (io.ReaderAt, error) {
			files[p] = bytes.Clone(content)
			return bytes.NewReader(files[p]), nil
		})
		if l.indexes[p] = moved; err != nil || moved.Size() >= x.Size() {
			t.Fatalf("partition %d: %v", p, err)
		}
	}
	l.match(h, 4000, 7)
	for _, file := range files {
		clear(file)
	}
	if _, _, _, err := l.get("key1"); err == nil || IsDamage(err) {
		t.Errorf("a hole in the file gives %v", err)
	}
}

func FuzzLocator(f *testing.F) {
	frame := Ref{Length: 300, Raw: 500}
	l := locator{blocks: []block{{offset: 28, length: 100, raw: 200}, {length: 150, raw: 300}}, nonce: make([]byte, 24)}
	l.add(3, 0, []byte("a"))
	l.add(4, 1, []byte("b"))
	f.Add(l.appendTo(nil, -1))
	f.Fuzz(func(t *testing.T, b []byte) {
		l := parseLocator(b, frame)
		if l == nil {
			return
		}
		for _, k := range l.blocks {
			if k.offset+k.length > frame.Length || k.rawOffset+k.raw > frame.Raw {
				t.Fatalf("block %+v lies outside its frame", k)
			}
		}
		if again := parseLocator(l.appendTo(nil, -1), frame); again == nil || len(again.runs) != len(l.runs) {
			t.Fatalf("%+v is read back as %+v", l, again)
		}
	})
}
