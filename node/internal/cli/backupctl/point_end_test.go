package backupctl

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/test/mutant"
)

// sealAt ends a generation with a snapshot or a tail.
func (f *fixture) sealAt(at time.Time, generation uint32, cluster, end string) {
	seal := backup.Sealed{Generation: generation, Cluster: cluster, Snapshot: end, Hibernated: true, At: at}
	if _, err := backup.Seal(f.t.Context(), f.bucket, "kai", seal); err != nil {
		f.t.Fatal(err)
	}
}

// registerAt starts a generation from a snapshot or a tail.
func (f *fixture) registerAt(at time.Time, generation uint32, cluster, origin string) {
	_, err := backup.Found(f.t.Context(), f.bucket, backup.Founded{
		Name: "kai", Generation: generation, Cluster: cluster, At: at,
		Founding: fmt.Appendf(nil, `{"snapshot":%q}`, origin),
	})
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) restoreTo(at time.Time, snapshot string) (RestoreResult, error) {
	return f.restore(RestoreOptions{RestoreOptions: merge, Time: &at, Snapshot: snapshot, Older: true})
}

// restoreIntoPrunedGenerations asks for times shortly after the end of the only log that is left.
func restoreIntoPrunedGenerations(t *testing.T) error {
	for name, prepare := range map[string]func(f *fixture, woke time.Time){
		"its origin is pruned": func(f *fixture, woke time.Time) {
			f.logged("one")
			f.sealAt(woke, 1, "c", "pruned")
			f.registerAt(woke, 2, "d", "pruned")
		},
		"its registration is pruned": func(f *fixture, woke time.Time) {
			f.logged("one")
			f.sealAt(woke, 1, "c", "one")
			f.registerAt(woke.Add(time.Hour), 3, "e", "pruned")
		},
		"its log is pruned": func(f *fixture, woke time.Time) {
			f.take("one")
			tail, _ := f.hibernate(1, "c", "new")
			f.sealAt(woke, 1, "c", tail)
			f.registerAt(woke, 2, "d", tail)
			f.sealAt(woke.Add(time.Hour), 2, "d", "pruned")
		},
	} {
		f, woke := newFixture(t, nil), time.Now().Add(time.Minute)
		prepare(f, woke)
		for _, snapshot := range []string{"", "one"} {
			_, err := f.restoreTo(woke.Add(time.Second), snapshot)
			if usage, ok := errors.AsType[*UsageError](err); !ok || !strings.Contains(usage.Reason, "are pruned") {
				return fmt.Errorf("%s, but a restore from %q to its time returns %v", name, snapshot, err)
			}
		}
		if _, err := f.restoreTo(woke.Add(-time.Second), ""); err != nil {
			return fmt.Errorf("%s, and the time before it is refused: %w", name, err)
		}
	}
	return nil
}

func TestRestoreRefusesATimeThatIsGone(t *testing.T) {
	if err := restoreIntoPrunedGenerations(t); err != nil {
		t.Error(err)
	}
}

func TestMutantsRestoreAnOlderGeneration(t *testing.T) {
	for _, name := range []string{"backupctl.LaterGeneration", "backupctl.PrunedLog"} {
		mutant.Catch(t, "to its time returns <nil>", func() error { return restoreIntoPrunedGenerations(t) }, name)
	}
}

func TestRestoreToATimeWhenTheClusterSlept(t *testing.T) {
	for name, c := range map[string]struct {
		tail, damaged, lost bool
		tombstones          int64 // 0 if it is refused
	}{
		"final snapshot": {tombstones: 1}, "tail": {tail: true, tombstones: 2},
		"damaged tail": {tail: true, damaged: true}, "lost": {lost: true},
	} {
		f, end, woke := newFixture(t, nil), "one", time.Now().Add(8*time.Hour)
		if f.take(end); c.tail {
			end, _ = f.hibernate(1, "c", "new")
		}
		if c.damaged {
			if err := os.Remove(filepath.Join(f.dir, "snapshots", end)); err != nil {
				t.Fatal(err)
			}
		}
		seal := backup.Sealed{Generation: 1, Cluster: "c", Snapshot: end, Lost: c.lost, At: woke}
		if _, err := backup.Seal(t.Context(), f.bucket, "kai", seal); err != nil {
			t.Fatal(err)
		}
		f.registerAt(woke, 2, "d", end)
		r, err := f.restoreTo(woke.Add(-time.Hour), "")
		if (err == nil) != (c.tombstones > 0) || r.Tombstones != c.tombstones {
			t.Errorf("%s: %+v, %v", name, r, err)
		}
	}
}
