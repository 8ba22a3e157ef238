package backup

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/record"
)

// recordBytes is the size of each value, and far more than a partition's tables.
const recordBytes = 16 << 10

// afterMovesAndFlushes returns records that a load changes in every way, and their snapshot.
func afterMovesAndFlushes(t *testing.T, b *Bucket) (*replica, Done) {
	r, flushed := newReplica(4), valueAt(1)
	flushed.Era = 7
	r.write("plain", 40, recordBytes, valueAt(1))
	r.write("moved", 40, recordBytes, valueAt(5))
	r.write("flushed", 40, recordBytes, flushed)
	r.write("deleted", 40, 0, record.Record{Kind: record.Tombstone, Ballot: record.Ballot{Epoch: 3}})
	return r, takeWith(t, r.options(b, "c0", ""), "s0")
}

func TestGenerationsShareOneCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, b := newMeter()
		b.Key = ringOf(t, 1)
		r, last := afterMovesAndFlushes(t, b)
		for cycle := 1; cycle <= 10; cycle++ {
			time.Sleep(time.Hour)
			r.resume()
			o := r.options(b, fmt.Sprint("c", cycle), last.Snapshot)
			m.take()
			done := takeWith(t, o, fmt.Sprint("s", cycle))
			if done.Bytes >= recordBytes || done.Parent != last.Snapshot || done.Format != FormatInherited {
				t.Fatalf("cycle %d uploaded %d bytes with the parent %q", cycle, done.Bytes, done.Parent)
			}
			if read := m.take().reads[packsDir]; cycle > 1 && (r.scans > 0 || read > 2) {
				t.Errorf("cycle %d scanned %d partitions and read packs %d times", cycle, r.scans, read)
			}
			_, err := Prune(t.Context(), b, PruneOptions{Keep: 1, Grace: time.Minute, Forget: last.Cluster})
			check(t, err)
			r.checkRestore(t, b, done.Manifest)
			verify(t, b, done.Manifest)
			last = done
		}
		if all, err := Names(t.Context(), b); err != nil || len(all) != 1 {
			t.Errorf("the snapshots %v are left: %v", all, err)
		}
	})
}

// Layers of several generations are merged, and a generation's own epochs are never rewritten.
func TestWritesBetweenResumes(t *testing.T) {
	_, b := newFaultBucket(1)
	r, last := afterMovesAndFlushes(t, b)
	for cycle := 1; cycle <= 14; cycle++ {
		r.resume()
		o := r.options(b, fmt.Sprint("c", cycle), last.Snapshot)
		o.Urgent = false
		for i := range 3 {
			r.write(fmt.Sprint("new", cycle, i), 6, 10, valueAt(uint32(2+i)))
			if i == 2 {
				o.Origin = Origin{} // as a command that folds the log
			}
			last = takeWith(t, o, fmt.Sprintf("s%02d-%d", cycle, i))
			if r.checkRestore(t, b, last.Manifest); last.Bytes >= recordBytes {
				t.Fatalf("%s uploaded %d bytes", last.Snapshot, last.Bytes)
			}
		}
	}
	verify(t, b, last.Manifest)
}

func TestEqualSumsDoNotCountAfterAFlush(t *testing.T) {
	_, b := newFaultBucket(1)
	r, pending := newReplica(4), valueAt(1)
	pending.Era = 9
	r.write("plain", 40, recordBytes, valueAt(1))
	r.write("after", 4, 10, pending) // the load keeps the era of a pending flush
	takeWith(t, r.options(b, "c0", ""), "s0")
	o := r.options(b, "c1", "s0")
	o.Origin.SumsComparable = func(int) bool { return false }
	done := takeWith(t, o, "s1")
	if r.checkRestore(t, b, done.Manifest); done.Bytes >= recordBytes {
		t.Errorf("%d bytes were uploaded", done.Bytes)
	}
}

func TestOriginThatCannotBeReused(t *testing.T) {
	for name, change := range map[string]func(*Options){
		"full": func(o *Options) {
			begin := Begin{Cluster: o.Cluster, Snapshot: "s1", Partitions: o.Partitions, Leaves: o.Leaves, Full: true}
			check(t, Announce(t.Context(), o.Bucket, &begin, time.Hour))
		},
		"removed":     func(o *Options) { o.Origin.Snapshot = "gone" },
		"another key": func(o *Options) { o.Bucket.Key = ringOf(t, 1) },
		"other partitions": func(o *Options) {
			o.Source, o.Partitions = newReplica(8), 8
		},
	} {
		_, b := newFaultBucket(1)
		r, _ := afterMovesAndFlushes(t, b)
		r.resume()
		o := r.options(b, "c1", "s0")
		change(&o)
		done := takeWith(t, o, "s1")
		if o.Source.(*replica).checkRestore(t, b, done.Manifest); done.Parent != "" || done.Format != Format {
			t.Errorf("%s: the parent is %q and the format %d", name, done.Parent, done.Format)
		}
	}
}

// lateSource calls load before it returns the sums of its last partition, as a node does that serves while it loads.
type lateSource struct {
	*replica
	last int
	load func()
}

func (s lateSource) Sums(ctx context.Context, p int) ([]uint64, error) {
	if p == s.last {
		s.load()
	}
	return s.replica.Sums(ctx, p)
}

func TestPacksThatTheLoadFoundDamagedAreNotReused(t *testing.T) {
	t.Run("before the snapshot", func(t *testing.T) { reuseAfterDamage(t, false) })
	t.Run("during the snapshot", func(t *testing.T) { reuseAfterDamage(t, true) })
}

func reuseAfterDamage(t *testing.T, during bool) {
	f, b := newFaultBucket(1)
	r := newReplica(4)
	r.write("plain", 40, recordBytes, valueAt(1))
	origin := takeWith(t, r.options(b, "c0", ""), "s0")
	for _, key := range slices.Collect(maps.Keys(f.objects)) {
		if content := f.objects[key].content; strings.HasPrefix(key, packsDir) && len(content) > recordBytes {
			content[len(content)/2] ^= 1
		}
	}
	discard := func(context.Context, int, []Item) error { return nil }
	loaded, err := Restore(t.Context(), b, origin.Manifest, func(int) bool { return true }, true, discard)
	check(t, err)
	note := sync.OnceFunc(func() {
		check(t, NoteDamage(t.Context(), b, origin.Manifest, loaded.Faults))
		check(t, CheckResumable(t.Context(), b, "s0"))
	})
	o := r.options(b, "c1", "s0")
	if o.Look = time.Millisecond; during {
		o.Source = lateSource{r, o.Partitions - 1, note}
	} else {
		note()
	}
	r.checkRestore(t, b, takeWith(t, o, "s1").Manifest)
}
