package continuous

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"gocloud.dev/blob/memblob"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/record"
)

func TestRemainsHoldTheRecentRecordsOfHeldPartitions(t *testing.T) {
	b, now := &backup.Bucket{Bucket: memblob.OpenBucket(nil)}, time.Now()
	scan := func(p ring.Partition, after []byte, fn func(key, enc []byte) error) error {
		for minutes := range 6 { // the age of the record
			key := fmt.Appendf(nil, "%d-%d", p, minutes)
			stamp := record.NewStamp(record.Ticks(now.Add(-time.Duration(minutes)*time.Minute)), 0)
			r := record.Record{Ballot: record.Ballot{Epoch: 1, Stamp: stamp}, Kind: record.Value, Value: key}
			if string(key) <= string(after) {
				continue
			}
			if err := fn(key, record.Append(nil, key, &r)); err != nil {
				return err
			}
		}
		return nil
	}
	_, err := Remains{
		Self: "a", Cluster: "c", Partitions: 3, Holds: func(p ring.Partition) bool { return p != 1 }, Scan: scan,
		Point: now.Add(-90 * time.Second), Margin: time.Minute, ObjectBytes: 1, Wall: func() time.Time { return now },
	}.Upload(t.Context(), b)
	if err != nil {
		t.Fatal(err)
	}
	objects, err := backup.ListLog(t.Context(), b, "c", now.Add(-time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	var keys []string
	for _, o := range objects {
		h, err := backup.ReadLogHeader(t.Context(), b, o)
		if err != nil || len(h.Watermarks) > 0 {
			t.Fatalf("%+v, %v", h, err)
		}
		if _, err := backup.ReadLog(t.Context(), b, o, h, func(backup.LogFrame) bool { return true },
			func(_ time.Time, key, _ []byte) error { keys = append(keys, string(key)); return nil }); err != nil {
			t.Fatal(err)
		}
	}
	if want := []string{"0-0", "0-1", "0-2", "2-0", "2-1", "2-2"}; !slices.Equal(keys, want) || len(objects) != 6 {
		t.Errorf("%d objects hold %q", len(objects), keys)
	}
}
