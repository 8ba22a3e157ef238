package rebuild

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"strings"
	"testing"
	"time"

	"gocloud.dev/blob"
	"gocloud.dev/blob/memblob"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// written is a key's value, or its deletion if that is empty.
type written struct {
	key, value string
	epoch      uint32
	ticks      uint64
}

func (w written) ballot() record.Ballot {
	return record.Ballot{Epoch: w.epoch, Stamp: record.NewStamp(w.ticks, 1)}
}

func (w written) encode() []byte {
	r := record.Record{Kind: record.Value, Value: []byte(w.value), Ballot: w.ballot(), Version: w.ballot().Stamp}
	if w.value == "" {
		r.Kind = record.Tombstone
	}
	return record.Append(nil, []byte(w.key), &r)
}

func (w written) term() uint64 { return message.Term(ring.Hash([]byte(w.key)), w.ballot()) }

// writes is a backup.Source of one partition with one leaf.
type writes []written

func (all writes) Sums(context.Context, int) ([]uint64, error) {
	var sum uint64
	for _, w := range all {
		sum += w.term()
	}
	return []uint64{sum}, nil
}

func (writes) Changes(
	ctx context.Context, p int, since []backup.LeafSum, yield func(backup.Change) error, pause func() error,
) ([]int, error) {
	return backup.NoChangeIndex{}.Changes(ctx, p, since, yield, pause)
}

func (all writes) Records(_ context.Context, _ int, _ []int, yield func(backup.Record) error, _ func() error) error {
	for _, w := range all {
		if err := yield(backup.Record{Key: []byte(w.key), Value: w.encode(), Sum: w.term()}); err != nil {
			return err
		}
	}
	return nil
}

func (all writes) snapshot(ctx context.Context, b *backup.Bucket, cluster, name string) error {
	_, err := backup.New(backup.Options{
		Bucket: b, Cluster: cluster, Node: "n", Partitions: 1, Leaves: 1, Source: all,
		IsUserRecord: func(key, enc []byte) bool { return record.Holds(key, enc) > 0 },
		Patience:     time.Hour, Look: time.Millisecond, Logger: slog.New(slog.DiscardHandler),
	}).Take(ctx, name, func(int) time.Duration { return 0 })
	return err
}

func removeAll(ctx context.Context, b *backup.Bucket, prefix string, keep map[string]bool) error {
	found, _, err := b.ListPage(ctx, blob.FirstPageToken, 100, &blob.ListOptions{Prefix: prefix})
	for _, o := range found {
		if !keep[o.Key] {
			err = errors.Join(err, b.Delete(ctx, o.Key))
		}
	}
	return err
}

// resumedFromTail returns the first snapshot, without its packs, of a cluster that has started from a tail.
func resumedFromTail(t *testing.T, b *backup.Bucket) *backup.Manifest {
	ctx := t.Context()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	base := writes{{"kept", "base", 2, 10}, {"changed", "base", 2, 30}, {"deleted", "base", 2, 10}}
	check(base.snapshot(ctx, b, "old", "base"))
	var object backup.LogBuilder
	for _, w := range (writes{{"changed", "tail", 3, 20}, {"deleted", "", 3, 20}, {"added", "tail", 3, 20}}) {
		object.Add(0, time.Now(), []byte(w.key), w.encode())
	}
	o, err := object.Put(ctx, b, "old", "n", time.Now(), backup.LogHeader{Partitions: 1})
	check(err)
	objects := []backup.TailObject{{Name: o.Name, Size: o.Size, Partitions: backup.BitmapOf(0)}}
	name, err := backup.PutTail(ctx, b, "base", "n", backup.Tail{
		Cluster: "old", Logs: []backup.TailLog{{Cluster: "old", Objects: objects}},
	})
	check(err)
	founding, err := json.Marshal(ring.Founding{Snapshot: name})
	check(err)
	_, err = backup.Found(ctx, b, backup.Founded{Name: "kai", Generation: 2, Cluster: "new", Founding: founding})
	check(err)

	packs, _, err := b.ListPage(ctx, blob.FirstPageToken, 100, &blob.ListOptions{Prefix: "packs/"})
	check(err)
	older := map[string]bool{}
	for _, pack := range packs {
		older[pack.Key] = true
	}
	// The loader moves records to the first epoch, and keeps the tail's tombstones.
	loaded := writes{
		{"kept", "base", 1, 10}, {"changed", "tail", 1, 20}, {"deleted", "", 1, 20}, {"added", "tail", 1, 20},
	}
	check(loaded.snapshot(ctx, b, "new", "first"))
	check(removeAll(ctx, b, "packs/", older))
	m, err := backup.Open(ctx, b, "first")
	check(err)
	return m
}

func TestRebuildFromAnOriginWithATail(t *testing.T) {
	for _, missing := range []string{"nothing", "log/", "snapshots/base/tails/"} {
		b := &backup.Bucket{Bucket: memblob.OpenBucket(nil)}
		m := resumedFromTail(t, b)
		if err := removeAll(t.Context(), b, missing, nil); err != nil {
			t.Fatal(err)
		}
		got := map[string]string{}
		sink := func(_ context.Context, _ int, items []backup.Item) error {
			for _, it := range items {
				var r record.Record
				if record.View(it.Value, &r); r.Kind == record.Value {
					got[string(it.Key)] = string(r.Value)
				}
			}
			return nil
		}
		result, err := Read(t.Context(), b, m, Options{Partitions: []int{0}}, sink)
		want, outcome := map[string]string{"kept": "base", "changed": "tail", "added": "tail"}, len(result.Rebuilt)
		if strings.Contains(missing, "/") {
			want, outcome = nil, len(result.Lost)
		}
		if err != nil || outcome != 1 || !maps.Equal(got, want) {
			t.Errorf("without %s: %+v with %v: %v", missing, result, got, err)
		}
	}
}
