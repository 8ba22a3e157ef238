package repair

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"

	"kai/node/record"
)

const (
	// maxSuspectBytes bounds the keys that are compared with the snapshot at a time.
	maxSuspectBytes = 8 << 20
	suspectOverhead = 64 // of a key in a map
)

// purgeBySnapshot removes the records whose purge the disk has undone, where too few intact members can show that.
//
// A tombstone is purged only once a snapshot has passed it, so such a record is below the purge fence and older than
// the newest snapshot, which lacks it. Any other acknowledged record of that age is in the snapshot.
func (b *rebuild) purgeBySnapshot(ctx context.Context) error {
	fence := b.o.Local.PurgeFence(b.p)
	if fence.IsZero() {
		return nil
	}
	cursors := []cursor{b.read(source{id: b.o.Self})}
	for _, s := range b.sources {
		if s.intact {
			cursors = append(cursors, b.read(s))
		}
	}
	suspects, size := map[string]record.Stamp{}, 0
	_, err := mergeCursors(ctx, cursors, func(newest *cursor) error {
		key, ballot := newest.key, record.PeekBallot(newest.enc)
		elsewhere := slices.ContainsFunc(cursors[1:], func(c cursor) bool { return bytes.Equal(c.key, key) })
		if elsewhere || fence.Less(ballot) || record.Internal(key) {
			return nil
		}
		suspects[string(key)] = max(ballot.Stamp, record.PeekVersion(newest.enc))
		size += len(key) + suspectOverhead
		if size < maxSuspectBytes {
			return nil
		}
		size = 0
		return b.purgeAbsent(ctx, suspects)
	})
	if err != nil || len(suspects) == 0 {
		return err
	}
	return b.purgeAbsent(ctx, suspects)
}

// purgeAbsent purges the suspects that the snapshot lacks although they were written before it. It empties the map.
func (b *rebuild) purgeAbsent(ctx context.Context, suspects map[string]record.Stamp) error {
	defer clear(suspects)
	complete, err := b.o.Snapshot(ctx, b.p, func(key []byte) { delete(suspects, string(key)) })
	if err != nil {
		return fmt.Errorf("cannot read the newest snapshot, which shows what was deleted; try again when the bucket "+
			"is available: %w", err)
	}
	b.leftovers, b.more = nil, false
	for _, key := range slices.Sorted(maps.Keys(suspects)) {
		if suspects[key].Time().Before(complete) {
			b.leftovers = append(b.leftovers, []byte(key))
		}
	}
	return b.purgeLeftovers(ctx)
}
