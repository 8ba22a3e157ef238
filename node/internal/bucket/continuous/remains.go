package continuous

import (
	"context"
	"errors"
	"slices"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/record"
)

// Remains is what a node holds when its generation ends without a final snapshot.
type Remains struct {
	Self       ring.NodeID
	Cluster    string
	Partitions int
	// Holds reports whether the node has a replica of a partition. Scan lists its records, which must not change.
	Holds func(ring.Partition) bool
	Scan  func(p ring.Partition, after []byte, fn func(key, enc []byte) error) error
	// Point is the cluster's recovery point. Log may know a later one for a partition; it may be nil.
	Point time.Time
	Log   *Log
	// Margin and ObjectBytes are as in Options.
	Margin      time.Duration
	ObjectBytes int
	Wall        func() time.Time
}

// Upload adds the records that the log may lack to it, in objects without watermarks. It asks no other node: readers
// take the highest ballot of each key, so the uploads of N-W+1 members hold every acknowledged write.
func (r Remains) Upload(ctx context.Context, b *backup.Bucket) (records int, err error) {
	var object backup.LogBuilder
	named := r.Point // readers ignore what seems to precede their snapshot, whatever the clock says
	put := func() error {
		named = time.Unix(0, max(r.Wall().UnixNano(), named.UnixNano()+1))
		_, err := object.Put(ctx, b, r.Cluster, string(r.Self), named, backup.LogHeader{Partitions: r.Partitions})
		object = backup.LogBuilder{}
		return err
	}
	for p := range ring.Partition(r.Partitions) {
		if !r.Holds(p) {
			continue
		}
		since, read := r.Point, later(r.Point, r.Wall())
		if r.Log != nil {
			since = later(since, time.Unix(0, r.Log.verifiedMark(p).Point))
		}
		ticks := record.Ticks(since.Add(-r.Margin))
		for after := []byte(nil); ; { // no scan stays open during an upload
			err := r.Scan(p, after, func(key, enc []byte) error {
				if proposal(enc).Ticks() < ticks {
					return ctx.Err()
				}
				object.Add(int(p), read, key, enc)
				if records++; object.Size() < r.ObjectBytes {
					return ctx.Err()
				}
				after = slices.Clone(key)
				return errPageFull
			})
			if err == nil {
				break
			}
			if errors.Is(err, errPageFull) {
				err = put()
			}
			if err != nil {
				return records, err
			}
		}
	}
	if object.Size() > 0 {
		err = put()
	}
	return records, err
}

// EnterEra applies a flush_all that a node knew of, and reports whether the bucket may lack it.
func (p *Point) EnterEra(era uint32) bool {
	p.knownEra, p.knownFlush = era, nil
	return record.TimedEra(era)
}
