package backupctl

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/catalog"
	"kai/node/record"
)

// logged takes a snapshot, and writes a log object with one secret value for each of the next three seconds.
func (f *fixture) logged(name string) (m *backup.Manifest, files []string) {
	f.take(name)
	m, err := f.ctl.Find(f.t.Context(), name)
	if err != nil {
		f.t.Fatal(err)
	}
	from := m.Cut
	for i := range 3 {
		to := m.Completed.Add(time.Duration(i+1) * time.Second)
		stamp := record.NewStamp(record.Ticks(to), 1)
		it := item("log:"+string(rune('a'+i)), record.Record{
			Kind: record.Value, Value: []byte("secret"), Version: stamp, Ballot: record.Ballot{Epoch: 1, Stamp: stamp},
		})
		var object backup.LogBuilder
		object.Add(0, to, it.Key, it.Value)
		o, err := object.Put(f.t.Context(), f.bucket, "c", "n1", to, backup.LogHeader{
			Partitions: 1, Watermarks: []backup.Watermark{{From: from, Idle: from, To: to, Partitions: []int{0}}},
		})
		if err != nil {
			f.t.Fatal(err)
		}
		from, files = to, append(files, filepath.Join(f.dir, o.Name))
	}
	return m, files
}

func (f *fixture) rewrite(file string, change func([]byte) []byte) {
	content, err := os.ReadFile(file)
	if err == nil {
		err = os.WriteFile(file, change(content), 0o600)
	}
	if err != nil {
		f.t.Fatal(err)
	}
}

func TestRestoreToTime(t *testing.T) {
	f := newFixture(t, nil)
	m, files := f.logged("one")
	restore := func(after time.Duration, opts RestoreOptions) (RestoreResult, error) {
		at := m.Completed.Add(after)
		opts.RestoreOptions, opts.Time = merge, &at
		return f.restore(opts)
	}
	if r, err := restore(2500*time.Millisecond, RestoreOptions{}); err != nil || r.Records != 4 {
		t.Errorf("%+v, %v", r, err)
	}
	if r, err := restore(time.Minute, RestoreOptions{Prefix: "log:"}); err != nil || r.Records != 3 {
		t.Errorf("with a prefix, while the nodes are idle: %+v, %v", r, err)
	}
	infos, err := f.ctl.List(t.Context())
	want := catalog.Window{From: m.Completed, Until: m.Completed.Add(3 * time.Second)}
	w := catalog.Windows(infos)
	if err != nil || len(w) != 1 || !w[0].From.Equal(want.From) || !w[0].Until.Equal(want.Until) {
		t.Errorf("windows %v, %v; want %v", w, err, want)
	}
	for after, text := range map[time.Duration]string{-time.Second: "no snapshot was complete", time.Hour: "log ends at"} {
		var usage *UsageError
		if _, err := restore(after, RestoreOptions{}); !errors.As(err, &usage) || !strings.Contains(usage.Reason, text) {
			t.Errorf("%v after the snapshot: %v", after, err)
		}
	}

	if err := os.Remove(files[1]); err != nil {
		t.Fatal(err)
	}
	_, before := f.observed()
	_, err = restore(3*time.Second, RestoreOptions{})
	if _, after := f.observed(); err == nil || !strings.Contains(err.Error(), "gap") || after != before {
		t.Errorf("across a gap: %v, after %d requests", err, after-before)
	}
	if r, err := restore(3*time.Second, RestoreOptions{Partial: true}); err == nil || r.Records != 4 || r.Log.Gap == "" {
		t.Errorf("with --partial: %+v, %v", r, err)
	}
	if _, err := f.ctl.Drill(t.Context(), DrillOptions{}); err == nil || !strings.Contains(err.Error(), "gap") {
		t.Errorf("drill: %v", err)
	}
}

func TestVerifyCoversLog(t *testing.T) {
	for name, c := range map[string]struct {
		damage   func(f *fixture, files []string)
		readData bool
	}{
		"missing": {damage: func(_ *fixture, files []string) { _ = os.Remove(files[1]) }},
		"truncated": {damage: func(f *fixture, files []string) {
			f.rewrite(files[2], func(b []byte) []byte { return b[:len(b)-1] })
		}},
		"replaced": {damage: func(_ *fixture, files []string) { _ = os.Rename(files[2], files[1]) }},
		"corrupt": {readData: true, damage: func(f *fixture, files []string) {
			f.rewrite(files[0], func(b []byte) []byte { b[len(b)-20]++; return b })
		}},
	} {
		f := newFixture(t, bytes.Repeat([]byte{1}, backup.KeySize))
		_, files := f.logged("one")
		f.rewrite(files[0], func(b []byte) []byte {
			if bytes.Contains(b, []byte("secret")) || bytes.Contains(b, []byte("log:a")) {
				t.Error("the log is not encrypted")
			}
			return b
		})
		if v, err := f.ctl.Verify(t.Context(), "", true); err != nil || v.Log.Gap != "" || v.Log.Records != 3 {
			t.Errorf("intact: %+v, %v", v.Log, err)
		}
		c.damage(f, files)
		for _, snapshot := range []string{"", "one"} {
			if v, err := f.ctl.Verify(t.Context(), snapshot, c.readData); err != nil || v.Log == nil || v.Log.Gap == "" {
				t.Errorf("%s: %+v, %v", name, v.Log, err)
			}
		}
	}
}

func TestSealLostIncludesLog(t *testing.T) {
	f := newFixture(t, bytes.Repeat([]byte{1}, backup.KeySize))
	m, _ := f.logged("one")
	keyless := f.ctl
	keyless.Bucket = catalog.WithoutKey(f.bucket)
	if _, err := keyless.SealLost(t.Context(), lostOptions); !errors.Is(err, backup.ErrKey) || f.sealed() {
		t.Errorf("without the key: %v", err)
	}
	s, err := f.ctl.SealLost(t.Context(), lostOptions)
	if err != nil || s.Records != 5 || !s.Cut.Equal(m.Completed.Add(3*time.Second)) {
		t.Errorf("%+v, %v", s, err)
	}
}

func TestPruneKeepsLogOfRecentSnapshots(t *testing.T) {
	f := newFixture(t, nil)
	var object backup.LogBuilder
	old, err := object.Put(t.Context(), f.bucket, "c", "n1", time.Now().Add(-2*time.Hour), backup.LogHeader{Partitions: 1})
	if err != nil {
		t.Fatal(err)
	}
	prune := func(o backup.PruneOptions, removed, left int) {
		t.Helper()
		o.Grace, o.Dependent = time.Hour, backup.LogPruner{}
		done, err := backup.Prune(t.Context(), f.bucket, o)
		objects, _ := backup.ListLog(t.Context(), f.bucket, "c", old.Time)
		if err != nil || done.Objects != removed || len(objects) != left {
			t.Errorf("%+v removed %d objects and left %d: %v", o, done.Objects, len(objects), err)
		}
	}
	prune(backup.PruneOptions{Keep: 1}, 0, 1) // the cluster has no snapshot of its own yet
	f.logged("one")
	prune(backup.PruneOptions{Keep: 2}, 0, 4)
	prune(backup.PruneOptions{Keep: 1, DryRun: true}, 1, 4)
	prune(backup.PruneOptions{Keep: 1}, 1, 3)
	prune(backup.PruneOptions{Keep: 1, Forget: "c"}, 3, 0)
}

// A generation that is lost before its first snapshot has only a log, on top of the snapshot that it began with.
func TestGenerationWithoutSnapshot(t *testing.T) {
	f, ctx := newFixture(t, nil), t.Context()
	f.take("one")
	origin, err := f.ctl.SealLost(ctx, lostOptions)
	if err != nil {
		t.Fatal(err)
	}
	_, err = backup.Found(ctx, f.bucket, backup.Founded{
		Name: "kai", Generation: 2, Cluster: "d", At: time.Now(),
		Founding: []byte(`{"name":"kai","generation":2,"cluster_id":"d","partitions":4,"snapshot":"one"}`),
	})
	if err != nil {
		t.Fatal(err)
	}
	var object backup.LogBuilder
	now, it := time.Now(), item("user:1", record.Record{Kind: record.Tombstone, Ballot: value.Ballot})
	object.Add(int(ring.PartitionOf(ring.Hash(it.Key), 4)), now, it.Key, it.Value)
	_, err = object.Put(ctx, f.bucket, "d", "n2", now, backup.LogHeader{
		Partitions: 4, Watermarks: []backup.Watermark{{From: origin.Cut, To: now, Partitions: []int{0, 1, 2, 3}}},
	})
	if err != nil {
		t.Fatal(err)
	}
	r, err := f.restore(RestoreOptions{RestoreOptions: merge, Time: new(time.Time)})
	if err != nil || r.Records != 1 || r.Tombstones != 2 || !r.Log.Complete.Equal(now) {
		t.Errorf("restore: %+v, %v", r, err)
	}
	s, err := f.ctl.SealLost(ctx, lostOptions)
	if err != nil || s.Generation != 2 || s.Records != 1 || !s.Cut.Equal(now) {
		t.Errorf("seal: %+v, %v", s, err)
	}
}

// succeed seals the first generation with snapshot "one", and starts cluster "d", which logs one deletion.
func (f *fixture) succeed(lost bool) (logged time.Time) {
	ctx := f.t.Context()
	origin, _ := f.logged("one")
	seal := backup.Sealed{Generation: 1, Cluster: "c", Snapshot: "one", Lost: lost}
	_, sealErr := backup.Seal(ctx, f.bucket, "kai", seal)
	_, foundErr := backup.Found(ctx, f.bucket, backup.Founded{
		Name: "kai", Generation: 2, Cluster: "d", At: time.Now(),
		Founding: []byte(`{"name":"kai","generation":2,"cluster_id":"d","partitions":1,"snapshot":"one"}`),
	})
	var object backup.LogBuilder
	logged, it := time.Now(), item("user:1", record.Record{Kind: record.Tombstone, Ballot: value.Ballot})
	object.Add(0, logged, it.Key, it.Value)
	_, err := object.Put(ctx, f.bucket, "d", "n2", logged, backup.LogHeader{
		Partitions: 1, Watermarks: []backup.Watermark{{From: origin.Cut, To: logged, Partitions: []int{0}}},
	})
	if err := errors.Join(sealErr, foundErr, err); err != nil {
		f.t.Fatal(err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.cluster.ID, f.cluster.Generation = "d", 2
	return logged
}

// After an orderly end, the next generation's log extends the snapshot. After a loss, the lost cluster's does.
func TestNamedOrigin(t *testing.T) {
	for lost, want := range map[bool]int64{false: 1, true: 5} {
		f := newFixture(t, nil)
		f.succeed(lost)
		r, err := f.restore(RestoreOptions{RestoreOptions: merge, Snapshot: "one", Time: new(time.Time), Older: true})
		if err != nil || r.Records != want {
			t.Errorf("lost=%v: %d records, want %d: %v", lost, r.Records, want, err)
		}
	}
}

// The node of the fixture reports no snapshot, like one that has just started.
func TestMergeOfOriginNeedsAllTombstones(t *testing.T) {
	f := newFixture(t, nil)
	at := f.succeed(false)
	opts := RestoreOptions{RestoreOptions: merge, Time: &at}
	if _, err := f.restore(opts); err != nil {
		t.Errorf("before the generation's first snapshot: %v", err)
	}
	f.take("two")
	if _, err := f.restore(opts); err == nil || !strings.Contains(err.Error(), "--older") {
		t.Errorf("after it: %v", err)
	}
}

// A seal is permanent, and the missing object may still be in the bucket's old versions.
func TestSealLostRefusesAGap(t *testing.T) {
	for _, repaired := range []bool{false, true} {
		f := newFixture(t, nil)
		m, files := f.logged("one")
		aside := filepath.Join(t.TempDir(), "object")
		if err := os.Rename(files[1], aside); err != nil {
			t.Fatal(err)
		}
		_, err := f.ctl.SealLost(t.Context(), lostOptions)
		if err == nil || !strings.Contains(err.Error(), "--partial") || f.sealed() {
			t.Fatalf("across a gap: %v", err)
		}
		opts, records, complete := lostOptions, int64(4), time.Second
		if opts.Partial = !repaired; repaired {
			records, complete = 5, 3*time.Second
			if err := os.Rename(aside, files[1]); err != nil {
				t.Fatal(err)
			}
		}
		s, err := f.ctl.SealLost(t.Context(), opts)
		if err != nil || s.Records != records || !s.Cut.Equal(m.Completed.Add(complete)) || (s.Gap == "") != repaired {
			t.Errorf("repaired: %v; %+v, %v", repaired, s, err)
		}
	}
}
