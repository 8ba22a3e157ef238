package archive

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"kai/backup"
)

// The first request must succeed, because the last upload of a stop is not repeated.
func TestBucketFollowsALateMount(t *testing.T) {
	path := filepath.Join(t.TempDir(), "bucket")
	owner := NewBucket(BucketOptions{URL: "file://" + path})
	defer owner.Close()
	list := func() error {
		b, err := owner.Get(t.Context())
		if err == nil {
			_, err = backup.Names(t.Context(), b)
		}
		return err
	}
	if err := errors.Join(list(), os.Rename(path, path+".covered"), os.Mkdir(path, 0o700)); err != nil {
		t.Fatal(err)
	}
	if err := list(); err != nil {
		t.Errorf("the bucket was not opened again: %v", err)
	}
}
