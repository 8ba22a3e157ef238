package catalog

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/continuous"
)

// emptyBucket is a bucket in a directory, for the snapshots of an empty cluster "c" with one partition.
type emptyBucket struct {
	backup.NoChangeIndex
	*backup.Bucket
	t   *testing.T
	dir string
}

func (emptyBucket) Sums(context.Context, int) ([]uint64, error) {
	return make([]uint64, archive.Leaves), nil
}

func (emptyBucket) Records(context.Context, int, []int, func(backup.Record) error, func() error) error {
	return nil
}

func (b emptyBucket) check(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b emptyBucket) take(name string) *backup.Manifest {
	_, err := backup.New(backup.Options{
		Bucket: b.Bucket, Cluster: "c", Node: "n1", Partitions: 1, Leaves: archive.Leaves, Source: b,
		Patience: time.Hour, Look: time.Millisecond, Logger: slog.New(slog.DiscardHandler),
	}).Take(b.t.Context(), name, func(int) time.Duration { return 0 })
	b.check(err)
	m, err := backup.Open(b.t.Context(), b.Bucket, name)
	b.check(err)
	return m
}

func TestTimelineMatchesListAndReadsAManifestOnce(t *testing.T) {
	b := emptyBucket{t: t, dir: t.TempDir()}
	var err error
	b.Bucket, err = archive.Open(t.Context(), archive.BucketOptions{URL: "file://" + b.dir}, true)
	b.check(err)
	t.Cleanup(func() { _ = b.Close() })
	m := b.take("one")
	end := m.Completed.Add(3 * time.Second)
	_, err = new(backup.LogBuilder).Put(t.Context(), b.Bucket, "c", "n1", end, backup.LogHeader{
		Partitions: 1, Watermarks: []backup.Watermark{{From: m.Cut, Idle: m.Cut, To: end, Partitions: []int{0}}},
	})
	b.check(err)

	var timeline Timeline
	refresh := func() []Info {
		infos, err := timeline.Refresh(t.Context(), b.Bucket, "c", end)
		b.check(err)
		return infos
	}
	want, err := List(t.Context(), b.Bucket, func() *continuous.Point {
		p, err := continuous.Open(t.Context(), b.Bucket, continuous.Target{Base: m, Cluster: "c"}, nil)
		b.check(err)
		return p
	})
	b.check(err)
	if got := refresh(); len(got) != 1 || !got[0].RestorableUntil.Equal(end) || !want[0].RestorableUntil.Equal(end) ||
		got[0].Count != want[0].Count || got[0].State != StateComplete {
		t.Fatalf("got %+v, want %+v", got, want)
	}
	before, manifest := refresh(), filepath.Join(b.dir, "snapshots", "one", "MANIFEST")
	b.check(os.WriteFile(manifest, []byte("rubbish"), 0o600))
	b.check(os.Chtimes(manifest, time.Time{}, time.Now().Add(time.Hour)))
	if got := refresh(); !reflect.DeepEqual(got, before) {
		t.Errorf("the manifest was read again: %+v", got)
	}
	timeline.checked = timeline.checked.Add(-2 * recheckInterval)
	if got := refresh(); got[0].State != StateUnreadable || len(Windows(got)) > 0 {
		t.Errorf("the changed manifest went unnoticed: %+v", got)
	}
	if err := os.RemoveAll(filepath.Dir(manifest)); err != nil {
		t.Fatal(err)
	}
	b.take("two")
	if got := refresh(); len(got) != 1 || got[0].Snapshot != "two" {
		t.Errorf("after a prune: %+v", got)
	}
}
