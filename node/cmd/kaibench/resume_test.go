package main

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"

	"gocloud.dev/blob/memblob"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/record"
)

func TestResumeRejectsBadFlags(t *testing.T) {
	for _, args := range []string{
		"-records 10", "-memory lots", "-delay -1ms", "-delay 1m", "-duration 0s", "-nodes 2", "-rate -1",
		"-rounds 0",
	} {
		name, _, _ := strings.Cut(args, " ")
		_, err := parseResume(strings.Fields(args), io.Discard)
		if !errors.As(err, new(usageError)) || !strings.HasPrefix(err.Error(), name) {
			t.Errorf("%s: %v", args, err)
		}
	}
}

func TestGeneratedSnapshotHoldsTheKeysOfALoad(t *testing.T) {
	b := &backup.Bucket{Bucket: memblob.OpenBucket(nil)}
	m, err := generateSnapshot(t.Context(), b, ring.Founding{ClusterID: "c", Partitions: 4}, 1000, smallValue)
	if err != nil {
		t.Fatal(err)
	}
	check := func(_ context.Context, _ int, items []backup.Item) error {
		for _, it := range items {
			var r record.Record
			if err := record.Decode(it.Key, it.Value, &r); err != nil {
				return err
			}
			if len(r.Value) != smallValue || !strings.HasPrefix(string(r.Value), string(it.Key)) {
				t.Errorf("%s has the value %q", it.Key, r.Value)
			}
		}
		return nil
	}
	done, err := backup.Restore(t.Context(), b, m, func(int) bool { return true }, false, check)
	if err != nil || done.Records != 1000 {
		t.Errorf("%d records: %v", done.Records, err)
	}
}
