package backup

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"gocloud.dev/blob"

	"kai/backup/buckettest"
)

// step is one use of a bucket. It may make so many requests in sequence, and so many in all.
type step struct {
	name            string
	sequence, inAll int
	run             func()
}

// steps take 256 partitions of 128 KiB through the life of two generations. Each step builds on those before.
func steps(t testing.TB, b *Bucket) []step {
	r := newReplica(256)
	r.write("key", 4<<10, 8<<10, valueAt(3))
	var last *Manifest
	taken := 0
	take := func(o Options) {
		taken++
		done, err := New(o).Take(t.Context(), fmt.Sprint("s", taken), allNow)
		if err != nil {
			t.Fatal(err)
		}
		last = done.Manifest
	}
	return []step{
		{"full snapshot", 25, 40, func() { take(r.options(b, "c0", "")) }},
		{"restore", 3, 25, func() { r.checkRestore(t, b, last) }},
		{"verification", 4, 15, func() {
			if faults, err := Verify(t.Context(), b, last, true, nil); err != nil || len(faults) > 0 {
				t.Fatal(faults, err)
			}
		}},
		{"snapshot that reads back", 30, 45, func() {
			o := r.options(b, "c0", "")
			o.ReadBack = true
			take(o)
		}},
		{"snapshot that compares with its origin", 65, 85, func() {
			r.resume()
			r.write("key", 512, 100, valueAt(1))
			take(r.options(b, "c1", last.Snapshot))
		}},
		{"restore of layers", 4, 35, func() { r.checkRestore(t, b, last) }},
	}
}

// sequence returns how many requests run makes one after the other, given a bucket in virtual time.
func sequence(f *faultBucket, run func()) int {
	began := time.Now()
	run()
	return int(time.Since(began) / f.delay)
}

func TestRequestsInSequence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, b := newFaultBucket(1)
		f.delay = 100 * time.Millisecond
		for _, s := range steps(t, b) {
			n := sequence(f, s.run)
			if t.Logf("%s: %d", s.name, n); n > s.sequence {
				t.Errorf("%s: %d requests in sequence, want at most %d", s.name, n, s.sequence)
			}
		}
	})
}

func TestRetainedSnapshotsAreReadTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, b := newFaultBucket(1)
		f.delay = 30 * time.Millisecond
		h, ctx := newHeld(100, 10), t.Context()
		var took []int
		for i := range 32 {
			took = append(took, sequence(f, func() { take(t, b, fmt.Sprintf("s%02d", i), h) }))
		}
		if took[31] > took[1] {
			t.Errorf("requests in sequence grow with the retained snapshots: %v", took)
		}
		for name, list := range map[string]func() error{
			"List":    func() error { _, err := List(ctx, b); return err },
			"Begun":   func() error { _, _, err := Begun(ctx, b, "c", map[string]bool{}); return err },
			"Catalog": func() error { return new(Catalog).Refresh(ctx, b) },
		} {
			if n := sequence(f, func() { check(t, list()) }); n > 3 {
				t.Errorf("%s: %d requests in sequence", name, n)
			}
		}
	})
}

func TestPruneDeletesInParallel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, b := newFaultBucket(1)
		for i := range 40 {
			announce(t, b, Begin{Snapshot: fmt.Sprintf("s%02d", i), Full: true})
			take(t, b, fmt.Sprintf("s%02d", i), newHeld(100, 10))
			time.Sleep(time.Second)
		}
		f.delay = 30 * time.Millisecond
		snapshots, packs := 0, 0
		for _, most := range []int{3*39 + 10, 20} { // the first prune also compares each snapshot with its successor
			time.Sleep(time.Hour)
			n := sequence(f, func() {
				done, err := Prune(t.Context(), b, PruneOptions{Keep: 1, Grace: time.Minute})
				check(t, err)
				snapshots, packs = snapshots+len(done.Snapshots), packs+done.Packs
			})
			if n > most {
				t.Errorf("%d requests in sequence, want at most %d", n, most)
			}
		}
		if snapshots != 39 || packs < 2*39 {
			t.Errorf("%d snapshots and %d packs were deleted", snapshots, packs)
		}
	})
}

// slowSource takes a tenth of a second for each partition.
type slowSource struct{ *replica }

func (s slowSource) Sums(ctx context.Context, p int) ([]uint64, error) {
	time.Sleep(100 * time.Millisecond)
	return s.replica.Sums(ctx, p)
}

func TestProgressIsExchangedInTheBackground(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, b := newFaultBucket(1)
		f.delay = 100 * time.Millisecond
		r := newReplica(200)
		r.write("key", 1000, 100, valueAt(1))
		o := r.options(b, "c", "")
		o.Source = slowSource{r}
		waited := sequence(f, func() { takeWith(t, o, "s") }) - len(r.partitions)
		if parts, err := Parts(t.Context(), b, "s"); err != nil || parts < 15 || waited > 30 {
			t.Errorf("%d parts in 20 s of work, and a wait for %d requests: %v", parts, waited, err)
		}
	})
}

func TestOneLeafIsOneSmallRead(t *testing.T) {
	m, b := newMeter()
	r := newReplica(1)
	r.write("key", 20_000, 100, valueAt(1))
	e := takeWith(t, r.options(b, "c", ""), "s").Entries[0]
	if limit := e.Bytes / 1000; e.tableBytes() > limit {
		t.Errorf("the table has %d bytes, want at most %d", e.tableBytes(), limit)
	}
	whole, err := e.open(t.Context(), b, testLeaves)
	check(t, err)
	m.take()
	leaf, size := whole.only([]int{3}), 0
	fetched, err := leaf.read(t.Context(), b, nil, func(r row) { size += r.size }, t.Context().Err, nil)
	if reads := m.take().reads[packsDir]; err != nil || reads != 1 || fetched > int64(size)+2*recordFrameSize {
		t.Errorf("%d reads of %d bytes for a leaf of %d: %v", reads, fetched, size, err)
	}
}

// forDistances runs f with the S3 server 30 ms and 100 ms away.
func forDistances[T interface {
	testing.TB
	Run(string, func(T)) bool
}](t T, f func(t T, b *Bucket, requests func() int64)) {
	for _, delay := range []time.Duration{30 * time.Millisecond, 100 * time.Millisecond} {
		t.Run(delay.String(), func(t T) {
			url, requests := buckettest.DistantS3(t, delay)
			b, err := blob.OpenBucket(t.Context(), url)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = b.Close() }()
			f(t, &Bucket{Bucket: b}, func() int64 { return requests.Swap(0) })
		})
	}
}

func TestDistantServer(t *testing.T) {
	forDistances(t, func(t *testing.T, b *Bucket, requests func() int64) {
		// A snapshot exchanges its progress every second. Each exchange leaves a pack of records and a pack of tables,
		// which cost the later steps up to three reads.
		var earlier int64
		for _, s := range steps(t, b) {
			began := time.Now()
			s.run()
			n, exchanges := requests(), int64(time.Since(began)/urgentFlushEvery)
			most := int64(s.inAll) + 10*exchanges + 3*earlier
			if t.Logf("%s: %d requests", s.name, n); n > most {
				t.Errorf("%s: %d requests, want at most %d", s.name, n, most)
			}
			if strings.Contains(s.name, "snapshot") {
				earlier += exchanges
			}
		}
	})
}

func BenchmarkDistantServer(b *testing.B) {
	forDistances(b, func(b *testing.B, bucket *Bucket, _ func() int64) {
		seconds := map[string]float64{}
		for b.Loop() {
			for _, s := range steps(b, bucket) {
				began := time.Now()
				s.run()
				seconds[strings.ReplaceAll(s.name, " ", "-")] += time.Since(began).Seconds()
			}
			keys, err := listKeys(b.Context(), bucket, snapshotsDir)
			for _, key := range keys {
				err = errors.Join(err, drop(b.Context(), bucket, key))
			}
			if err != nil {
				b.Fatal(err)
			}
		}
		for name, sum := range seconds {
			b.ReportMetric(sum/float64(b.N), "s/"+name)
		}
	})
}
