package archive

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"kai/backup"
)

// Not every user of the bucket calls Reopen after a failure.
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
	if list() == nil {
		t.Error("the old handle has listed another directory")
	}
	if err := list(); err != nil {
		t.Errorf("the bucket was not opened again: %v", err)
	}
}
