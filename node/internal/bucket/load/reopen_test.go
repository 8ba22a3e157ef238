package load

import (
	"context"
	"testing"

	"kai/backup"
)

// During the initial load nothing else uses the bucket, so a handle with expired credentials would be kept forever.
func TestFailedOpenReopensTheBucket(t *testing.T) {
	dir, err := backup.OpenDir(t.TempDir(), true)
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	open := func(context.Context) (*backup.Bucket, error) { return &backup.Bucket{Bucket: dir}, nil }
	reopened := false
	_, _, err = FromBucket(open, func() { reopened = true }, testCluster).Open(t.Context(), "unreadable", "holder")
	if err == nil || !reopened {
		t.Errorf("error %v, reopened %t", err, reopened)
	}
}
