package backupctl

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/cli/progress"
)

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
