package backupctl

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/cli/progress"
)

func TestTimelineMatchesListAndReadsAManifestOnce(t *testing.T) {
	f := newFixture(t, nil)
	m, _ := f.logged("one")
	var timeline Timeline
	refresh := func() []Info {
		infos, err := timeline.Refresh(t.Context(), f.bucket, "c", m.Completed.Add(3*time.Second))
		if err != nil {
			t.Fatal(err)
		}
		return infos
	}
	want, err := f.ctl.List(t.Context())
	if got := refresh(); err != nil || len(got) != 1 || !got[0].RestorableUntil.Equal(want[0].RestorableUntil) ||
		got[0].Count != want[0].Count || got[0].State != StateComplete {
		t.Fatalf("got %+v, want %+v: %v", got, want, err)
	}
	before, manifest := refresh(), filepath.Join(f.dir, "snapshots", "one", "MANIFEST")
	f.rewrite(manifest, func([]byte) []byte { return []byte("rubbish") })
	if err := os.Chtimes(manifest, time.Time{}, time.Now().Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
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
	f.take("two")
	if got := refresh(); len(got) != 1 || got[0].Snapshot != "two" {
		t.Errorf("after a prune: %+v", got)
	}
}

func TestRecordVerify(t *testing.T) {
	f := newFixture(t, nil)
	f.take("one")
	verify := func(name string, damage error) *backup.Verified {
		v, err := f.ctl.Verify(t.Context(), name, true)
		f.ctl.RecordVerify(t.Context(), name, true, v, errors.Join(err, damage))
		recorded, _ := backup.LastVerified(t.Context(), f.bucket)
		return recorded
	}
	if v := verify("mistyped", nil); v != nil {
		t.Errorf("a mistyped name was recorded: %+v", v)
	}
	if v := verify("", nil); v == nil || v.Snapshot != "one" || v.Records != 2 || !v.ReadData || v.Error != "" {
		t.Errorf("an intact snapshot: %+v", v)
	}
	verify("one", errors.New("damaged"))
	if _, err := backup.Prune(t.Context(), f.bucket, backup.PruneOptions{Keep: 1, Grace: time.Hour}); err != nil {
		t.Fatal(err)
	}
	if v, err := backup.LastVerified(t.Context(), f.bucket); err != nil || v == nil || v.Error != "damaged" {
		t.Errorf("a damaged snapshot, after a prune: %+v, %v", v, err)
	}

	var notes strings.Builder
	f.ctl.Progress = progress.New(&notes)
	object := filepath.Join(f.dir, "verify") // a directory in its place refuses the write, even for root
	if err := errors.Join(os.Remove(object), os.MkdirAll(filepath.Join(object, "x"), 0o700)); err != nil {
		t.Fatal(err)
	}
	if verify("", nil); !strings.Contains(notes.String(), "cannot be stored") {
		t.Errorf("without write access: %q", notes.String())
	}
}
