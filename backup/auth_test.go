package backup

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func takeWith(t *testing.T, o Options, id string) Done {
	t.Helper()
	done, err := New(o).Take(t.Context(), id, allNow)
	check(t, err)
	return done
}

func announce(t *testing.T, b *Bucket, begin Begin) {
	t.Helper()
	begin.Cluster, begin.Partitions, begin.Leaves = "c", testPartitions, testLeaves
	check(t, Announce(t.Context(), b, &begin, time.Hour))
}

func writeUnsigned(t *testing.T, b *Bucket, key string, v any) {
	t.Helper()
	content, err := encodeDocument(v)
	check(t, err)
	check(t, put(t.Context(), b, key, content, false))
}

// rejected returns why a snapshot cannot be restored. It fails the test if it verifies or yields any record.
func rejected(t *testing.T, b *Bucket, id string) error {
	t.Helper()
	m, err := Open(t.Context(), b, id)
	if err != nil {
		return err
	}
	for _, data := range []bool{false, true} {
		if faults, err := Verify(t.Context(), b, m, data, nil); err == nil && len(faults) == 0 {
			t.Errorf("snapshot %s verifies (data: %v)", id, data)
		}
	}
	for _, partial := range []bool{true, false} {
		_, err = Restore(t.Context(), b, m, func(int) bool { return true }, partial,
			func(context.Context, int, []Item) error { t.Error("records were restored"); return nil })
	}
	return err
}

func TestForgedManifestsAreRejected(t *testing.T) {
	_, b := newFaultBucket(1)
	plain := take(t, b, "plain", newHeld(50, 10)).Manifest
	b.Key = testKey(t, 1)
	older := take(t, b, "older", newHeld(100, 20)).Manifest
	genuine := take(t, b, "newest", newHeld(200, 30)).Manifest
	for name, forge := range map[string]func(*Manifest){
		"plaintext frames":  func(m *Manifest) { m.Entries = plain.Entries },
		"key field removed": func(m *Manifest) { m.Entries, m.Key = plain.Entries, "" },
		"later cut":         func(m *Manifest) { m.Cut = m.Cut.Add(time.Hour) },
		"older partition":   func(m *Manifest) { m.Entries[3] = older.Entries[3] },
		"older renamed":     func(m *Manifest) { *m = *older; m.Snapshot = "newest" },
		"no partitions":     func(m *Manifest) { m.Entries, m.Partitions = nil, 0 },
		"negative length":   func(m *Manifest) { m.Entries[0].Table.Length = -1 },
		"swapped partitions": func(m *Manifest) {
			m.Entries[0], m.Entries[1] = m.Entries[1], m.Entries[0]
			m.Entries[0].Partition, m.Entries[1].Partition = 0, 1
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := *genuine
			m.Entries = slices.Clone(m.Entries)
			forge(&m)
			for _, mac := range []string{m.signature.mac, ""} { // kept, then stripped
				writeUnsigned(t, b, manifestKey("newest"), struct {
					Manifest
					MAC string `json:"mac,omitempty"`
				}{m, mac})
				if err := rejected(t, b, "newest"); !errors.Is(err, ErrDamaged) && !errors.Is(err, ErrUnauthenticated) {
					t.Errorf("signature %q: %v", mac, err)
				}
			}
		})
	}
}

func TestSnapshotFromBeforeTheKeyNeedsTheOption(t *testing.T) {
	_, b := newFaultBucket(1)
	h := newHeld(100, 20)
	m := take(t, b, "plain", h).Manifest
	b.Key = testKey(t, 1)
	if err := rejected(t, b, "plain"); !errors.Is(err, ErrUnauthenticated) ||
		!strings.Contains(err.Error(), "--allow-unauthenticated") ||
		!strings.Contains(err.Error(), "KAI_BACKUP_ALLOW_UNAUTHENTICATED") {
		t.Errorf("without the option: %v", err)
	}
	b.AllowUnauthenticated = true
	verify(t, b, m)
	same(t, restored(t, b, m), h.clone())

	m.Key = b.Key.ID()
	writeUnsigned(t, b, manifestKey("plain"), m)
	if err := rejected(t, b, "plain"); !errors.Is(err, ErrDamaged) {
		t.Errorf("the option admits plaintext in an encrypted snapshot: %v", err)
	}
}

// releasedBucket returns a copy of an encrypted bucket that commit 2f1a035 wrote, its newest manifest and its records.
func releasedBucket(t *testing.T) (*Bucket, *Manifest, *held) {
	dir, err := OpenDir("testdata/format2-encrypted", false)
	check(t, err)
	defer dir.Close()
	_, b := newFaultBucket(1)
	b.Key = testKey(t, 1)
	for _, key := range names(t, &Bucket{Bucket: dir}, "") {
		content, err := dir.ReadAll(t.Context(), key)
		check(t, err)
		check(t, b.WriteAll(t.Context(), key, content, nil))
	}
	m, err := Open(t.Context(), b, "two")
	check(t, err)
	h := newHeld(200, 20)
	h.set("key1", "changed")
	return b, m, h
}

func TestReleasedEncryptedSnapshot(t *testing.T) {
	b, m, h := releasedBucket(t)
	verify(t, b, m)
	same(t, restored(t, b, m), h.clone())
	b.RequireSigned = true
	if err := rejected(t, b, "two"); !errors.Is(err, ErrUnauthenticated) {
		t.Errorf("with RequireSigned: %v", err)
	}
	next := take(t, b, "three", h).Manifest
	same(t, restored(t, b, next), h.clone())
	for id := range m.Packs() {
		if _, reused := next.Packs()[id]; reused {
			t.Error("a signed snapshot inherits from an unsigned one")
		}
	}
}

func TestForgedPartsAreIgnored(t *testing.T) {
	f, b := newFaultBucket(1)
	b.Key = testKey(t, 1)
	old := take(t, b, "old", newHeld(100, 10))
	announce(t, b, Begin{Snapshot: "new"})
	f.objects[partsDir("new")+"n1-1"] = f.objects[partsDir("old")+"n1-1"]
	writeUnsigned(t, b, partsDir("new")+"n2-1",
		Part{Format: Format, Snapshot: "new", Cluster: "c", Entries: old.Entries})
	h := newHeld(200, 20)
	same(t, restored(t, b, take(t, b, "new", h).Manifest), h.clone())
}

// Old parts under a new BEGIN must not yield a signed manifest that claims to hold later writes.
func TestReplayedPartsKeepTheirCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, b := newFaultBucket(1)
		b.Key = testKey(t, 1)
		first := take(t, b, "one", newHeld(100, 10))
		time.Sleep(time.Hour)
		delete(f.objects, manifestKey("one"))
		delete(f.objects, beginKey("one"))
		if again := take(t, b, "one", newHeld(200, 10)); !again.Cut.Equal(first.Cut) {
			t.Errorf("records of %v have the cut %v", first.Cut, again.Cut)
		}
	})
}

// Release 0.7.0 subtracts header.bias from the sums of a signed snapshot, so it must be in them.
func TestSignedTablesStoreBiasedSums(t *testing.T) {
	_, b := newFaultBucket(1)
	b.Key = testKey(t, 1)
	h := newHeld(12, 10) // leaves some partitions empty
	for round := range 4 {
		h.set(strings.Repeat("k", round+1), "new")
		done := take(t, b, strings.Repeat("s", round+1), h)
		if round > 0 && done.Leaves-done.Unchanged != 1 {
			t.Errorf("%d leaves uploaded for one change", done.Leaves-done.Unchanged)
		}
		for p, e := range done.Entries {
			table, err := e.open(t.Context(), b, testLeaves)
			check(t, err)
			sums, _ := h.Sums(t.Context(), p)
			for i, l := range table.leaves {
				if l.sum != sums[i]+1 && (l.records > 0 || i == 0) {
					t.Errorf("leaf %d of partition %d has no bias", i, p)
				}
			}
		}
	}
}

func FuzzHeader(f *testing.F) {
	f.Add(header{signedOnly: true, others: []int64{0, 3, 0, 0, 1 << 20}}.appendTo(nil))
	f.Add(header{others: []int64{0}}.appendTo(nil))
	f.Add(bytes.Repeat(headerMagic, 2))
	f.Fuzz(func(t *testing.T, frame []byte) {
		h, ok := headerOf(frame)
		if !ok {
			return
		}
		again, ok := headerOf(h.appendTo(nil))
		if !ok || again.signedOnly != h.signedOnly || !slices.Equal(again.others, h.others) {
			t.Errorf("%+v became %+v", h, again)
		}
	})
}
