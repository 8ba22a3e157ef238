package source

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"gocloud.dev/blob/memblob"

	"kai/backup"
	"kai/node/internal/test/mutant"
	"kai/node/record"
)

// noRecords is a backup.Source with one empty leaf in each partition.
type noRecords struct{ backup.NoChangeIndex }

func (noRecords) Sums(context.Context, int) ([]uint64, error) { return []uint64{0}, nil }

func (noRecords) Records(context.Context, int, []int, func(backup.Record) error, func() error) error {
	return nil
}

// putSessions stores a tail with that cut. Each of its generations has logged a value that expired an hour ago and one
// that expires in an hour.
func putSessions(ctx context.Context, b *backup.Bucket, cut time.Time) (name string, err error) {
	_, err = backup.New(backup.Options{
		Bucket: b, Cluster: "c", Node: "n1", Partitions: 1, Leaves: 1, Source: noRecords{},
		Patience: time.Hour, Look: time.Millisecond, Logger: slog.New(slog.DiscardHandler),
	}).Take(ctx, "base", func(int) time.Duration { return 0 })
	if err != nil {
		return "", err
	}
	tail := backup.Tail{Cluster: "c", Cut: cut}
	for generation := range looseObjects + 1 {
		var object backup.LogBuilder
		for key, ttl := range map[string]time.Duration{"expired": -time.Hour, "live": time.Hour} {
			object.Add(0, cut, []byte(key), record.Append(nil, []byte(key), &record.Record{
				Kind: record.Value, Value: []byte("x"), Ballot: record.Ballot{Epoch: 1, Stamp: 1},
				Expiry: uint32(time.Now().Add(ttl).Unix()),
			}))
		}
		cluster := fmt.Sprint("c", generation)
		o, err := object.Put(ctx, b, cluster, "n1", cut, backup.LogHeader{Partitions: 1})
		if err != nil {
			return "", err
		}
		objects := []backup.TailObject{{Name: o.Name, Size: o.Size, Records: 2, Partitions: backup.BitmapOf(0)}}
		tail.Logs = append(tail.Logs, backup.TailLog{Cluster: cluster, Objects: objects})
	}
	return backup.PutTail(ctx, b, "base", "n1", tail)
}

// compactSessions compacts a tail whose cut is ahead of the clock by lead, and checks which keys keep their values.
func compactSessions(ctx context.Context, lead time.Duration, want ...string) error {
	b := &backup.Bucket{Bucket: memblob.OpenBucket(nil)}
	name, err := putSessions(ctx, b, time.Now().Add(lead))
	if err != nil {
		return err
	}
	c := Compaction{Bucket: b, Node: "n1", MemoryBytes: MemoryBytes, ObjectBytes: 1 << 20}
	if _, err := c.Run(ctx, name); err != nil {
		return err
	}
	compacted, err := OpenTail(ctx, b, backup.CompactedName(b, name))
	if err != nil {
		return err
	}
	var kept []string
	every := func(int) bool { return true }
	err = compacted.Read(ctx, 1, every, func(_ context.Context, _ int, all []backup.Item) error {
		for _, it := range all {
			if record.Holds(it.Key, it.Value) > 0 {
				kept = append(kept, string(it.Key))
			}
		}
		return nil
	})
	if slices.Sort(kept); err == nil && !slices.Equal(kept, want) {
		err = fmt.Errorf("with a cut %s ahead, the values are %v, want %v", lead, kept, want)
	}
	return err
}

func TestCompactionDropsOnlyValuesThatExpiredByBothTimes(t *testing.T) {
	for lead, want := range map[time.Duration][]string{
		0: {"live"}, 8 * time.Hour: {"live"}, -8 * time.Hour: {"expired", "live"},
	} {
		if err := compactSessions(t.Context(), lead, want...); err != nil {
			t.Error(err)
		}
	}
}

func TestMutantCompactsByClusterTime(t *testing.T) {
	story := func() error { return compactSessions(t.Context(), 8*time.Hour, "live") }
	mutant.Catch(t, "the values are []", story, "source.ExpiryByBothTimes")
}
