package backupctl

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/cli/progress"
	"kai/node/record"
)

// hibernate records a tail of snapshot "one" that deletes user:1 and adds a key. It returns the files of the tail and
// of its object.
func (f *fixture) hibernate(number uint32, cluster, key string) (name string, files []string) {
	ctx, now := f.t.Context(), time.Now()
	base, err := backup.Open(ctx, f.bucket, "one")
	if err != nil {
		f.t.Fatal(err)
	}
	var object backup.LogBuilder
	deletion := record.Record{Kind: record.Tombstone, Ballot: record.Ballot{Epoch: 1, Stamp: 2}}
	for _, it := range []backup.Item{item("user:1", deletion), item(key, value)} {
		object.Add(0, now, it.Key, it.Value)
	}
	o, objectErr := object.Put(ctx, f.bucket, cluster, "n1", now, backup.LogHeader{
		Partitions: 1, Closes: 1, Watermarks: []backup.Watermark{{From: base.Cut, To: now, Partitions: []int{0}}},
	})
	objects := []backup.TailObject{{Name: o.Name, Size: o.Size, Records: 2, Partitions: backup.BitmapOf(0)}}
	name, err = backup.PutTail(ctx, f.bucket, "one", "n1", backup.Tail{
		Cluster: "c", Cut: now, Logs: []backup.TailLog{{Cluster: cluster, Objects: objects}},
	})
	g := backup.Generation{Name: "kai", Number: number, Cluster: cluster}
	if err := errors.Join(objectErr, err, g.Hibernate(ctx, f.bucket, 1, name)); err != nil {
		f.t.Fatal(err)
	}
	return name, []string{filepath.Join(f.dir, "snapshots", name), filepath.Join(f.dir, o.Name)}
}

func (f *fixture) sealWith(tail string) {
	seal := backup.Sealed{Generation: 1, Cluster: "c", Snapshot: tail, Hibernated: true}
	if _, err := backup.Seal(f.t.Context(), f.bucket, "kai", seal); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) resumeFrom(tail string) {
	f.sealWith(tail)
	_, err := backup.Found(f.t.Context(), f.bucket, backup.Founded{
		Name: "kai", Generation: 2, Cluster: "d", At: time.Now(),
		Founding: []byte(`{"partitions":1,"snapshot":"` + tail + `"}`),
	})
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) exported(snapshot string) (keys string, err error) {
	found := map[string]bool{}
	_, err = f.ctl.Export(f.t.Context(), snapshot, "", func(key []byte, _ *record.Record) error {
		found[string(key)] = true
		return nil
	})
	return strings.Join(slices.Sorted(maps.Keys(found)), " "), err
}

func TestNewestBackupIncludesTheTail(t *testing.T) {
	const withTail, snapshotAlone = "new user:2", "user:1 user:2"
	for name, test := range map[string]struct {
		then func(f *fixture, tail string)
		want string
	}{
		"hibernated":                     {func(*fixture, string) {}, withTail},
		"taken over":                     {(*fixture).sealWith, withTail},
		"resumed":                        {(*fixture).resumeFrom, withTail},
		"with a newer one than its base": {func(f *fixture, _ string) { f.take("two") }, withTail},
		"hibernated again": {func(f *fixture, tail string) {
			f.take("two")
			f.resumeFrom(tail)
			f.hibernate(2, "d", "newer")
		}, "newer user:2"},
		"resumed, with a snapshot of its own": {func(f *fixture, tail string) {
			f.resumeFrom(tail)
			f.cluster.ID = "d"
			f.take("two")
		}, snapshotAlone},
		"replaced by the final snapshot": {func(f *fixture, _ string) {
			f.take("two")
			g := backup.Generation{Name: "kai", Number: 1, Cluster: "c"}
			if err := g.Hibernate(f.t.Context(), f.bucket, 1, "two"); err != nil {
				f.t.Fatal(err)
			}
		}, snapshotAlone},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, nil)
			f.take("one")
			tail, _ := f.hibernate(1, "c", "new")
			test.then(f, tail)
			for snapshot, want := range map[string]string{"": test.want, "one": snapshotAlone, tail: withTail} {
				if got, err := f.exported(snapshot); err != nil || got != want {
					t.Errorf("export of %q: %s, want %s: %v", snapshot, got, want, err)
				}
			}
			logged := test.want != snapshotAlone
			r, err := f.restore(RestoreOptions{RestoreOptions: merge, Prefix: "new", Older: true})
			if err != nil || r.Records == 1 != logged || r.Log != nil != logged {
				t.Errorf("restore: %+v, %v", r, err)
			}
			var notes strings.Builder
			f.ctl.Progress = progress.New(&notes)
			if f.ctl.NoteTail(t.Context()); strings.Contains(notes.String(), "/tails/") != logged {
				t.Errorf("notes: %q", &notes)
			}
		})
	}
}

// Without its last object, the log merely seems to end earlier. Only the tail shows that writes are missing.
func TestDamagedTailIsReported(t *testing.T) {
	for missing := range 2 {
		f := newFixture(t, nil)
		f.take("one")
		_, files := f.hibernate(1, "c", "new")
		if v, err := f.ctl.Verify(t.Context(), "", true); err != nil || v.Log == nil || v.Log.Records != 2 {
			t.Errorf("intact: %+v, %v", v, err)
		}
		if err := os.Remove(files[missing]); err != nil {
			t.Fatal(err)
		}
		_, exportErr := f.exported("")
		_, restoreErr := f.restore(RestoreOptions{RestoreOptions: merge})
		_, latestErr := f.restore(RestoreOptions{RestoreOptions: merge, Time: new(time.Time)})
		_, verifyErr := f.ctl.Verify(t.Context(), "", false)
		_, drillErr := f.ctl.Drill(t.Context(), DrillOptions{})
		_, sealErr := f.ctl.SealLost(t.Context(), lostOptions)
		for i, err := range []error{exportErr, restoreErr, latestErr, verifyErr, drillErr, sealErr} {
			if err == nil || !strings.Contains(err.Error(), "name snapshot one") {
				t.Errorf("command %d without %s: %v", i, files[missing], err)
			}
		}
		if _, restores := f.observed(); restores > 0 {
			t.Error("the restore has begun")
		}
		r, err := f.restore(RestoreOptions{RestoreOptions: merge, Time: new(time.Time), Partial: true})
		if r.Records == 0 {
			t.Errorf("with --partial: %+v, %v", r, err)
		}
	}
}
