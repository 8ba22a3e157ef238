package backupctl

import (
	"errors"
	"fmt"
	"testing"

	"gocloud.dev/blob/memblob"

	"kai/backup"
)

func TestRecordedDrillNamesNoKey(t *testing.T) {
	bucket := &backup.Bucket{Bucket: memblob.OpenBucket(nil)}
	defer bucket.Close()
	failure := fmt.Errorf("refused: key %q: %w", `session:"a\b"`, errors.New(`file "x" is full`))
	Controller{Bucket: bucket}.RecordDrill(t.Context(), "", DrillResult{}, failure)
	if d, err := backup.LastDrill(t.Context(), bucket); err != nil || d.Error != `refused: a key: file "x" is full` {
		t.Errorf("%+v, %v", d, err)
	}
}
