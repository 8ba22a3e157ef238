package catalog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"kai/backup"
	"kai/node/console"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/generation"
)

const secretURL = "s3://user:secret@bucket?prefix=kai/&endpoint=https://user:secret@host"

// fixture is a view of a directory that nobody uploads to, in virtual time.
type fixture struct {
	*View
	opens atomic.Int32

	mu        sync.Mutex
	delay     time.Duration
	broken    error
	lastError string
}

func (f *fixture) change(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

func withFixture(t *testing.T, test func(*testing.T, *fixture)) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		bucket := archive.NewBucket(archive.BucketOptions{URL: "file://" + dir})
		f := &fixture{}
		f.View = NewView(ViewOptions{
			URL: secretURL, Interval: time.Hour, Poll: func() {},
			Status: func() (st console.Status) {
				f.change(func() { st.Backup = &console.Backup{LastError: f.lastError} })
				st.Now, st.Cluster = time.Now(), console.Cluster{ID: "c", Name: "kai", Generation: 1, Partitions: 4}
				return st
			},
			Bucket: func(ctx context.Context) (_ *backup.Bucket, err error) {
				var delay time.Duration
				f.change(func() { delay, err = f.delay, f.broken })
				f.opens.Add(1)
				if time.Sleep(delay); err != nil {
					return nil, err
				}
				return bucket.Get(ctx)
			},
		})
		go f.Run(t.Context())
		test(t, f)
	})
}

func TestViewersShareOneReadOfASlowBucket(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.delay = 5 * requestWait
		var viewers sync.WaitGroup
		for range 20 {
			viewers.Go(func() {
				if b := f.Backups(t.Context()); b.State != console.BucketLoading {
					t.Errorf("during the first read: %+v", b)
				}
			})
		}
		viewers.Wait()
		time.Sleep(2 * f.delay)
		b := f.Backups(t.Context())
		if next := time.Now().Truncate(time.Hour).Add(time.Hour); b.State != console.BucketOK || !b.Next.Equal(next) {
			t.Errorf("after it: %+v", b)
		}
		if time.Sleep(time.Hour); f.opens.Load() != 1 {
			t.Errorf("the bucket was read %d times", f.opens.Load())
		}
	})
}

func TestOneSnapshotAtATime(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		if _, err := f.StartSnapshot(t.Context(), "other"); err == nil || len(f.Backups(t.Context()).Snapshots) > 0 {
			t.Fatalf("with the name of another cluster: %v", err)
		}
		first, err := f.StartSnapshot(t.Context(), "kai")
		if s := f.Backups(t.Context()).Snapshots; err != nil || !first.Started || len(s) != 1 ||
			s[0].ID != first.Snapshot || s[0].State != console.SnapshotInProgress || s[0].Kind != "manual" {
			t.Fatalf("%+v, %v; listed: %+v", first, err, s)
		}
		time.Sleep(time.Minute)
		again, err := f.StartSnapshot(t.Context(), "kai")
		if err != nil || again.Started || again.Snapshot != first.Snapshot {
			t.Errorf("a second request: %+v, %v", again, err)
		}
		f.change(func() { f.lastError = "snapshot " + first.Snapshot + ": access denied" })
		if s := f.Backups(t.Context()).Snapshots; len(s) != 1 || !strings.Contains(s[0].Error, "access denied") {
			t.Errorf("while it fails: %+v", s)
		}
		time.Sleep(archive.Patience)
		later, err := f.StartSnapshot(t.Context(), "kai")
		s := f.Backups(t.Context()).Snapshots
		if err != nil || !later.Started || s[0].State != console.SnapshotExpired {
			t.Errorf("after it has expired: %+v, %v; listed: %+v", later, err, s)
		}
	})
}

func TestUnreachableBucketKeepsTheListingAndRevealsNoCredentials(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		if _, err := f.StartSnapshot(t.Context(), "kai"); err != nil {
			t.Fatal(err)
		}
		before := f.Backups(t.Context())
		f.change(func() {
			f.broken = fmt.Errorf("bucket %s: %sGet %q: refused",
				secretURL, strings.Repeat("failed: ", 50), "https://user:secret@host/x?token=secret")
			f.lastError = f.broken.Error()
		})
		time.Sleep(minAge)
		b := f.Backups(t.Context())
		if b.State != console.BucketUnreachable || len(b.Snapshots) != 1 || !b.Listed.Equal(before.Listed) ||
			b.URL != "s3://bucket/kai/" || !strings.Contains(b.Error, "refused") {
			t.Errorf("%+v", b)
		}
		_, err := f.StartSnapshot(t.Context(), "kai")
		if text, _ := json.Marshal(b); err == nil || strings.Contains(string(text)+err.Error(), "secret") {
			t.Errorf("%s, %v", text, err)
		}
	})
}

func TestNodeWithoutABucket(t *testing.T) {
	v := NewView(ViewOptions{Status: func() console.Status { return console.Status{} }})
	_, err := v.StartSnapshot(t.Context(), "kai")
	b := v.Backups(t.Context())
	if b.State != console.BucketNone || b.Snapshots == nil || !errors.Is(err, errNoBucket) {
		t.Errorf("%+v, %v", b, err)
	}
}

func TestKinds(t *testing.T) {
	final := "final-20261225T210000Z-0123abcd"
	for name, want := range map[string]string{
		"20261225T210000Z-0123abcd": "scheduled", "repair-20261225T210000Z-0123abcd-1": "repair",
		"sealed-2-20261225T210000Z": "seal", final: "shutdown", "final-release": "manual",
		generation.SnapshotName(final, 3, 1): "hibernation",
	} {
		if got := kindOf(name); got != want {
			t.Errorf("%s is %s, want %s", name, got, want)
		}
	}
}

func TestSnapshotsOfEarlierGenerationsAreInherited(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		ctx := t.Context()
		b, err := f.o.Bucket(ctx)
		for i, cluster := range []string{"a", "b", "c", "stranger"} {
			founded := backup.Founded{Name: "kai", Generation: uint32(i + 1), Cluster: cluster}
			if cluster == "stranger" {
				founded.Name, founded.Generation = "other", 1
			}
			if err == nil {
				_, err = backup.Found(ctx, b, founded)
			}
			if err == nil && cluster < "c" {
				_, err = backup.Seal(ctx, b, "kai", backup.Sealed{Generation: founded.Generation, Cluster: cluster})
			}
			st := console.Status{
				Now: time.Now(), Cluster: console.Cluster{ID: cluster, Partitions: 4}, Backup: &console.Backup{},
			}
			if err == nil {
				err = Announce(ctx, b, NewBegin(b, st, cluster), archive.Patience)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
		var inherited []string
		for _, s := range f.Backups(ctx).Snapshots {
			inherited = append(inherited, fmt.Sprint(s.ID, " ", s.Inherited, " ", s.State))
		}
		const want = "a true expired, b true expired, c false in_progress, stranger false in_progress"
		if got := strings.Join(inherited, ", "); got != want {
			t.Error(got)
		}
	})
}

func TestTheLogExtendsAnInheritedSnapshot(t *testing.T) {
	completed := time.Unix(1760000000, 0).UTC()
	point := completed.Add(time.Hour)
	l := NewView(ViewOptions{}).describe(
		[]Info{{Snapshot: "s", State: StateComplete, Cluster: "other", Completed: completed}},
		&console.Backup{Inherited: &console.Inherited{Snapshot: "s"}, RecoveryPoint: &point})
	want := console.RestoreWindow{From: completed, Until: point}
	if !l.snapshots[0].Inherited || len(l.windows) != 1 || l.windows[0] != want {
		t.Errorf("%+v", l)
	}
}
