package lost

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"time"

	"gocloud.dev/blob"
	"gocloud.dev/blob/memblob"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/catalog"
	"kai/node/internal/bucket/continuous"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// oneRecord is a backup.Source of one partition with one leaf.
type oneRecord struct{ backup.Record }

func newOneRecord() oneRecord {
	key, ballot := []byte("key"), record.Ballot{Epoch: 1, Stamp: record.NewStamp(10, 1)}
	enc := record.Append(nil, key, &record.Record{Kind: record.Value, Ballot: ballot, Version: ballot.Stamp})
	return oneRecord{backup.Record{Key: key, Value: enc, Sum: message.Term(ring.Hash(key), ballot)}}
}

func (r oneRecord) Sums(context.Context, int) ([]uint64, error) { return []uint64{r.Sum}, nil }

func (oneRecord) Changes(
	ctx context.Context, p int, since []backup.LeafSum, yield func(backup.Change) error, pause func() error,
) ([]int, error) {
	return backup.NoChangeIndex{}.Changes(ctx, p, since, yield, pause)
}

func (r oneRecord) Records(_ context.Context, _ int, _ []int, yield func(backup.Record) error, _ func() error) error {
	return yield(r.Record)
}

type noProgress struct{}

func (noProgress) Notef(string, ...any) {}

func (noProgress) Start(string, string) (func(int, int), func()) { return func(int, int) {}, func() {} }

// pointThatNeedsAFold returns a point of the cluster "new" whose base was taken by owner.
func pointThatNeedsAFold(t *testing.T, b *backup.Bucket, owner string) *continuous.Point {
	_, err := backup.New(backup.Options{
		Bucket: b, Cluster: owner, Node: "n", Partitions: 1, Leaves: 1, Source: newOneRecord(),
		IsUserRecord: func([]byte, []byte) bool { return true },
		Patience:     time.Hour, Look: time.Millisecond, Logger: slog.New(slog.DiscardHandler),
	}).Take(t.Context(), "base", func(int) time.Duration { return 0 })
	if err != nil {
		t.Fatal(err)
	}
	base, err := backup.Open(t.Context(), b, "base")
	if err != nil {
		t.Fatal(err)
	}
	point, err := continuous.Open(t.Context(), b, continuous.Target{Base: base, Cluster: "new"}, func(int, int) {})
	if err != nil {
		t.Fatal(err)
	}
	point.Gap = errors.New("a gap")
	return point
}

func deletePacks(t *testing.T, b *backup.Bucket) {
	for packs := b.List(&blob.ListOptions{Prefix: "packs/"}); ; {
		pack, err := packs.Next(t.Context())
		if errors.Is(err, io.EOF) {
			return
		}
		if err == nil {
			err = b.Delete(t.Context(), pack.Key)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// A large snapshot that turns out to need a fold is judged like a small one.
func TestCheckTailBeforeAFold(t *testing.T) {
	for name, c := range map[string]struct {
		owner   string
		lasting bool   // the fold cannot read the partition either
		refusal string // part of the error
	}{
		"the fold can read the origin": {owner: "old"},
		"the origin has lost records":  {owner: "old", lasting: true, refusal: "kai backup salvage base"},
		"the cluster's own snapshot":   {owner: "new", refusal: "name an older snapshot"},
	} {
		t.Run(name, func(t *testing.T) {
			b := &backup.Bucket{Bucket: memblob.OpenBucket(nil)}
			point := pointThatNeedsAFold(t, b, c.owner)
			if c.lasting {
				deletePacks(t, b)
			}
			readBack := func(context.Context, *backup.Manifest) (catalog.Count, error) {
				return catalog.Count{}, &DamagedError{"base", []backup.Fault{{Err: backup.ErrDamaged}}}
			}
			plan := &Plan{
				Workflow: Workflow{Bucket: b, Progress: noProgress{}, ReadBack: readBack},
				Base:     point.Base, Unread: true,
				generation: backup.Founded{Cluster: "new"}, founding: ring.Founding{Partitions: 1},
			}
			err := plan.CheckTail(t.Context(), point)
			if (err == nil) != (c.refusal == "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
				t.Errorf("got %v, want the refusal %q", err, c.refusal)
			}
		})
	}
}
