package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
)

// Summary is one line of List.
type Summary struct {
	Begin
	// Manifest is nil if the snapshot is not complete (yet), or cannot be read; then Err says why.
	Manifest *Manifest `json:"-"`
	Err      error     `json:"-"`
}

// Complete tells whether it can be restored from.
func (s Summary) Complete() bool { return s.Manifest != nil }

// List returns the snapshots of a bucket, oldest first: by cut, then by name. An unreadable one is listed with its
// error.
func List(ctx context.Context, b *Bucket) (all []Summary, err error) {
	return summarizeAll(ctx, b, 2*readers, func(ctx context.Context, id string) (Summary, error) {
		return Summarize(ctx, b, id), ctx.Err()
	})
}

// summarizeAll calls summarize for all snapshots, limit at a time, and sorts the results.
func summarizeAll(
	ctx context.Context, b *Bucket, limit int, summarize func(ctx context.Context, id string) (Summary, error),
) ([]Summary, error) {
	ids, err := Names(ctx, b)
	if err != nil || len(ids) == 0 {
		return nil, err
	}
	all := make([]Summary, len(ids))
	err = inParallel(ctx, limit, len(ids), func(ctx context.Context, i int) (err error) {
		all[i], err = summarize(ctx, ids[i])
		return err
	})
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(all, Summary.compare)
	return all, nil
}

func (s Summary) compare(o Summary) int { return s.Begin.compare(o.Begin) }

// outlines is List from the BEGIN objects, because manifests name every pack and a bucket may keep hundreds. A complete
// snapshot gets a manifest without entries, even if its own is damaged.
func outlines(ctx context.Context, b *Bucket) (all []Summary, err error) {
	return summarizeAll(ctx, b, smallRequests, func(ctx context.Context, id string) (s Summary, err error) {
		complete, err := IsComplete(ctx, b, id)
		if err != nil {
			return s, err
		}
		s.Err = document(ctx, b, beginKey(id), &s.Begin)
		if s.Err != nil && complete { // it may be that it is being removed
			var m *Manifest
			if m, s.Err = Open(ctx, b, id); s.Err == nil {
				s.Begin = m.Begin
			}
		}
		switch {
		case s.Err != nil:
			s.Begin = Begin{Snapshot: id}
		case complete:
			s.Manifest = &Manifest{Begin: s.Begin}
		}
		return s, ctx.Err()
	})
}

// Begun returns the snapshots of a cluster that are under way: begun, neither complete nor expired; and its newest that is complete, among those
// that known did not have yet, or nil. It puts into known whatever need not be looked at again.
func Begun(ctx context.Context, b *Bucket, cluster string, known map[string]bool) (begun []string, newest *Manifest, err error) {
	ids, err := Names(ctx, b)
	if err != nil {
		return nil, nil, err
	}
	ids = slices.DeleteFunc(ids, func(id string) bool { return known[id] })
	var mu sync.Mutex
	err = inParallel(ctx, 2*readers, len(ids), func(ctx context.Context, i int) error {
		id := ids[i]
		var begin Begin
		m, err := Open(ctx, b, id)
		if missing(err) {
			if err = document(ctx, b, beginKey(id), &begin); IsDamage(err) {
				return nil // being removed; or damaged
			}
		}
		if err != nil && !errors.Is(err, ErrDamaged) { // verify reports a damaged manifest
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		if begin.Cluster == cluster && !b.Now().After(begin.Expires) {
			begun = append(begun, id)
			return nil
		}
		known[id] = true
		if m != nil && m.Cluster == cluster && (newest == nil || m.compare(newest.Begin) > 0) {
			newest = m
		}
		return nil
	})
	slices.Sort(begun)
	return begun, newest, err
}

// Announce begins the snapshot that b names by cluster, partitions and leaves, for the cluster's nodes to find and to take: it writes
// BEGIN, with the newest complete snapshot of that cluster, shape and key for a parent. If it is begun already, the error's gcerrors code is FailedPrecondition.
// Who is none of the nodes sets b.Cut to the time of one: by it snapshots are put in order, and deletions forgotten.
// b.Key names the nodes' key, if that is not the bucket's.
func Announce(ctx context.Context, bucket *Bucket, b *Begin, patience time.Duration) error {
	if id := b.Snapshot; id == "" || strings.ContainsAny(id, "/\\ ") {
		return fmt.Errorf("backup: invalid snapshot name %q: it must not be empty or contain slashes or spaces", id)
	}
	all, err := outlines(ctx, bucket)
	if err != nil {
		return err
	}
	if b.Cut.IsZero() {
		b.Cut = bucket.Now()
	}
	b.Format, b.Expires, b.Key = Format, b.Cut.Add(patience), cmp.Or(b.Key, bucket.Key.ID())
	for _, s := range slices.Backward(all) {
		if b.Full || !s.Complete() || s.Cluster != b.Cluster || s.Partitions != b.Partitions || s.Leaves != b.Leaves || s.Key != b.Key {
			continue
		}
		if _, err := Open(ctx, bucket, s.Snapshot); err == nil {
			b.Parent = s.Snapshot
			break
		} else if !IsDamage(err) {
			return err
		}
	}
	key := beginKey(b.Snapshot)
	if err := putDocument(ctx, bucket, key, b, true); err != nil {
		return err
	}
	cut, err := cutOf(ctx, bucket, b.Snapshot)
	if err != nil || cut.Equal(b.Cut) {
		return nil // that it is begun is what counts
	}
	b.Cut = cut
	return putDocument(ctx, bucket, key, b, false)
}

// cutOf returns the cut of a snapshot that has begun. If its author's clock was ahead and the cut is not corrected yet,
// it returns the time at which the bucket received BEGIN. Tombstones are purged up to the cut, so a cut in the future
// would lose the deletions of keys that are alive in the snapshot.
func cutOf(ctx context.Context, b *Bucket, snapshot string) (cut time.Time, err error) {
	there, err := stat(ctx, b, beginKey(snapshot)) // first, because correcting the cut changes it
	if err != nil {
		return cut, fmt.Errorf("backup: stat %s: %w", beginKey(snapshot), err)
	}
	var begin Begin
	if err := document(ctx, b, beginKey(snapshot), &begin); err != nil {
		return cut, err
	}
	if begin.Cut.Sub(there.ModTime) > maxAhead {
		return there.ModTime.UTC(), nil
	}
	return begin.Cut, nil
}

// maxAhead is how much a clock may be ahead of the bucket's, which tells full seconds, and may be a little wrong as well.
const maxAhead = 10 * time.Second

// Progress returns how many partitions of a snapshot under way are uploaded.
func Progress(ctx context.Context, b *Bucket, id string) (done int, err error) {
	keys, err := listKeys(ctx, b, partsDir(id))
	if err != nil {
		return 0, err
	}
	var mu sync.Mutex
	there := map[int]bool{}
	err = inParallel(ctx, smallRequests, len(keys), func(ctx context.Context, i int) error {
		var p Part
		if err := document(ctx, b, keys[i], &p); err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		for _, e := range p.Entries {
			there[e.Partition] = true
		}
		return nil
	})
	return len(there), err
}

// Parts returns how many parts a snapshot in progress has. Each shows that a node is running.
func Parts(ctx context.Context, b *Bucket, id string) (n int, err error) {
	keys, err := listKeys(ctx, b, partsDir(id))
	return len(keys), err
}

// Greet tells whoever waits for a snapshot of cluster that node is there, though it does not come to that yet: by a part without partitions. Snapshots in known are passed over, and those
// that it has looked at come in.
func Greet(ctx context.Context, b *Bucket, cluster, node string, known map[string]bool) error {
	b = &Bucket{Bucket: b.Bucket, Clock: b.Clock} // what limits uploads may be behind for minutes
	return eachSnapshot(ctx, b, func(id string) error {
		if known[id] {
			return nil
		}
		var begin Begin
		err := document(ctx, b, beginKey(id), &begin)
		if err == nil && begin.Cluster == cluster && b.Now().Before(begin.Expires) {
			err = Acknowledge(ctx, b, id, node)
		}
		if err != nil && !IsDamage(err) {
			return err
		}
		known[id] = true
		return nil
	})
}

// Open reads the manifest of a snapshot. If it is not complete, the error's gcerrors code is NotFound.
func Open(ctx context.Context, b *Bucket, snapshot string) (*Manifest, error) {
	var m Manifest
	if err := document(ctx, b, manifestKey(snapshot), &m); err != nil {
		return nil, err
	}
	if m.Snapshot != snapshot || m.Partitions < 1 || len(m.Entries) != m.Partitions {
		return nil, fmt.Errorf("backup: %s: %w: it describes snapshot %q and has %d of %d partitions",
			manifestKey(snapshot), ErrDamaged, m.Snapshot, len(m.Entries), m.Partitions)
	}
	if err := b.checkSignature(&m); err != nil {
		return nil, err
	}
	if m.Leaves < 0 || m.Leaves > maxLeaves {
		return nil, fmt.Errorf("backup: %s: %w: %d leaves", manifestKey(snapshot), ErrDamaged, m.Leaves)
	}
	tables := make(map[Ref]bool, len(m.Entries))
	for p, e := range m.Entries {
		if tables[e.Table] || slices.ContainsFunc(e.refs(), Ref.invalid) {
			return nil, fmt.Errorf("backup: %s: %w: partition %d has no valid table of its own",
				manifestKey(snapshot), ErrDamaged, p)
		}
		tables[e.Table] = true
		if e.Partition != p {
			return nil, fmt.Errorf("backup: %s: %w: found partition %d instead of %d",
				manifestKey(snapshot), ErrDamaged, e.Partition, p)
		}
	}
	return &m, nil
}

// refs are those of all tables, bases first.
func (e Entry) refs() []Ref { return append(slices.Clone(e.Bases), e.Table) }

// opened are an entry's tables: what the bases say, one after the other, and at last the table itself.
type opened []struct {
	*table
	header
	ref  Ref
	pack Pack
}

// last is the table itself.
func (o opened) last() *table { return o[len(o)-1].table }

// decode looks into an entry's tables. An error is about the pack that is returned.
func (e Entry) decode(b *Bucket, s stored, leaves int) (o opened, bad PackID, err error) {
	o = make(opened, len(s))
	var base *table
	// An unsigned snapshot of release 0.1.0 may have a signedOnly table as a base, all of whose leaves it overrides.
	ofBases := *b
	ofBases.unsigned = false
	for i, ref := range e.refs() {
		from := b
		if i < len(e.Bases) {
			from = &ofBases
		}
		var raw []byte
		if err = s[i].err; err == nil {
			raw, o[i].header, err = from.open(ref, s[i].frame)
		}
		if err != nil {
			return nil, ref.Pack, err
		}
		t, err := decodeTable(raw, base, leaves, e.kept(o[i].locators)...)
		if err != nil {
			return nil, ref.Pack, fmt.Errorf("partition %d: %w", e.Partition, err)
		}
		t.inherited = e.Inherited
		o[i].table, o[i].ref, o[i].pack, base = t, ref, e.pack(ref.Pack), t
	}
	return o, PackID{}, nil
}

// open reads the table.
func (e Entry) open(ctx context.Context, b *Bucket, leaves int) (*table, error) {
	o, _, err := e.decode(b, fetchTables(ctx, b, []Entry{e})[0], leaves)
	if err = cmp.Or(ctx.Err(), err); err != nil {
		return nil, err
	}
	return o.last(), nil
}

// tableBytes is how much open reads.
func (e Entry) tableBytes() int64 { return lengthOf(e.refs()) }
