package continuous

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/record"
)

// finishFlush is how long Finish collects records before it uploads them, so that its deadline costs only the rest.
const finishFlush = time.Second

// Finish uploads the records of the local replica that the log may lack. The replica must no longer accept writes.
//
// It asks no other node, because those may be stopping too. Like Remains, it therefore writes no watermarks: readers
// take the highest ballot of each key, so the uploads of N-W+1 members hold every acknowledged write.
func (l *Log) Finish(ctx context.Context) (records int, err error) {
	if !l.o.Enabled() {
		return 0, errors.New("continuous backup is not active, because the cluster has ended")
	}
	base, err := l.baseFromBucket(ctx)
	if err != nil {
		return 0, err
	}
	f := &finisher{Log: l, uploadedAt: time.Now()}
	since := func(p ring.Partition) time.Time {
		return later(base, time.Unix(0, l.verifiedMark(p).Point)).Add(-l.o.Margin)
	}
	// The journals go first, because the time for scans depends on the size of the data.
	var gaps []ring.Partition
	for p := range ring.Partition(l.o.Partitions) {
		if !l.o.Configuration(p).Has(l.o.Self) {
			continue
		}
		head, entries := l.o.Journal.read(p, 0, math.MaxInt, l.o.Wall())
		if err := f.add(ctx, p, entries); err != nil {
			return f.records, err
		}
		if !head.Whole && head.Started > since(p).UnixNano() {
			gaps = append(gaps, p)
		}
	}
	for _, p := range gaps {
		if err := f.scan(ctx, p, since(p)); err != nil {
			return f.records, err
		}
	}
	return f.records, cmp.Or(f.upload(ctx), f.unreadable)
}

// baseFromBucket is base for a node that may stop before it has heard of a snapshot.
func (l *Log) baseFromBucket(ctx context.Context) (time.Time, error) {
	if base := l.base(); !base.IsZero() {
		return base, nil
	}
	b, err := l.o.Bucket(ctx)
	if err != nil {
		return time.Time{}, err
	}
	catalog := backup.Catalog{Cluster: l.o.Cluster, Origin: l.o.Origin}
	if err := catalog.Refresh(ctx, b); err != nil {
		return time.Time{}, err
	}
	if base := catalog.Sources().Base; base != nil {
		return base.Cut, nil
	}
	return time.Time{}, errNoBase
}

// finisher is one run of Finish.
type finisher struct {
	*Log
	object     backup.LogBuilder
	uploadedAt time.Time
	records    int
	unreadable error // a failure of the disk, which must not cost the other records
}

// add adds the local state of each key that the entries name.
func (f *finisher) add(ctx context.Context, p ring.Partition, entries []byte) error {
	var buffer []byte
	added := map[string]bool{}
	for key, _, rest, ok := nextEntry(entries); ok; key, _, rest, ok = nextEntry(rest) {
		if added[string(key)] {
			continue
		}
		if len(added) == scanRecords {
			clear(added) // a duplicate only costs space
		}
		added[string(key)] = true
		enc, found, err := f.o.Get(buffer[:0], p, ring.Hash(key), key)
		if err == nil && found {
			err = record.Check(key, enc)
		}
		if err != nil {
			f.unreadable = fmt.Errorf("cannot read a record of partition %d: %w", p, err)
		} else if found {
			// A node that was cut off may hold a value whose deletion a later snapshot no longer shows. Readers of that
			// snapshot ignore the value, because it is only claimed to have been current when it was proposed.
			f.object.Add(int(p), proposal(enc).Time(), key, enc)
			f.records++
		}
		buffer = enc
		if err := f.uploadIfDue(ctx); err != nil {
			return err
		}
	}
	return f.uploadIfDue(ctx)
}

// scan adds the records that were proposed since a time. No scan stays open during an upload.
func (f *finisher) scan(ctx context.Context, p ring.Partition, since time.Time) error {
	for after := []byte(nil); ; {
		page, err := f.scanLocal(p, after, since)
		if err != nil {
			f.unreadable = fmt.Errorf("cannot scan partition %d: %w", p, err)
		}
		if err := f.add(ctx, p, page.entries); err != nil || page.last == nil {
			return err
		}
		after = page.last
	}
}

func (f *finisher) uploadIfDue(ctx context.Context) error {
	if f.object.Size() < f.o.ObjectBytes && time.Since(f.uploadedAt) < finishFlush {
		return ctx.Err()
	}
	return cmp.Or(f.upload(ctx), ctx.Err())
}

func (f *finisher) upload(ctx context.Context) error {
	if f.object.Size() == 0 {
		return nil
	}
	b, err := f.o.Bucket(ctx)
	if err != nil {
		return err
	}
	header := backup.LogHeader{Partitions: f.o.Partitions}
	_, err = f.object.Put(ctx, b.Unlimited(), f.o.Cluster, string(f.o.Self), f.nextObjectTime(), header)
	f.object, f.uploadedAt = backup.LogBuilder{}, time.Now()
	return err
}
