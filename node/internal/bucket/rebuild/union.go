package rebuild

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/record"
)

// downloads is the number of sources that are read at once.
const downloads = 8

// rank orders the states of a key before their ballots do.
type rank uint8

const (
	foreign rank = iota // from the previous generation, whose ballots cannot be compared
	ordinary
	certain // from the damaged snapshot, above the damage
)

// visitor receives a record whose slices are valid during the call.
type visitor func(key, enc []byte, r rank) error

// An input reads one partition of a snapshot, or a part of the log. It is read once to choose the states, and again if
// it holds any that are delivered.
type input func(ctx context.Context, visit visitor) error

// A collector adds one kind of sources to a union.
type collector func(context.Context, *union) error

// candidate is the newest known state of a key, without its value.
type candidate struct {
	hash    uint64
	ballot  record.Ballot
	source  int32
	rank    rank
	flushed bool // by the era of the snapshot, which omits such values
	skipped bool // it is not, or not again, to be delivered
	// dies is the Unix time from which it may be purged, or 0 for never.
	dies int64
}

type partition struct {
	remains backup.Remains
	era     uint32
	keys    map[string]*candidate
	// base is the newest older snapshot in which the partition is intact, or nil.
	base          *backup.Manifest
	flushRegister bool // it belongs to this partition
}

// union holds the newest state of each key of some partitions.
type union struct {
	manifest   *backup.Manifest
	wanted     []int
	partitions map[int]*partition
	sources    []input

	mu  sync.Mutex
	era uint32 // the latest that any source has shown
}

// collect reads the remains of some partitions, and the further sources.
func (r *reader) collect(ctx context.Context, wanted []int, further []collector) (*union, error) {
	u := &union{manifest: r.manifest, wanted: wanted, partitions: map[int]*partition{}}
	var own []input
	for _, p := range wanted {
		state := &partition{keys: map[string]*candidate{}}
		state.flushRegister = p == partitionOf(record.CutoffKey(), r.manifest)
		if state.era = r.manifest.Entries[p].Era; r.manifest.Entries[p].Sum == 0 {
			state.era = r.countedEra
		}
		u.partitions[p] = state
		own = append(own, func(ctx context.Context, visit visitor) (err error) {
			ranked := func(it backup.Item, sure bool) error {
				if sure {
					return visit(it.Key, it.Value, certain)
				}
				return visit(it.Key, it.Value, ordinary)
			}
			state.remains, err = backup.ReadRemains(ctx, r.bucket, r.manifest, p, ranked)
			return err
		})
	}
	err := u.add(ctx, own)
	for _, collect := range further {
		if err == nil {
			err = collect(ctx, u)
		}
	}
	counted := func(p int) bool { return r.manifest.Entries[p].Sum == 0 }
	if err == nil && u.era > r.countedEra && slices.ContainsFunc(wanted, counted) {
		r.countedEra = u.era
		return r.collect(ctx, wanted, further)
	}
	return u, err
}

// add reads sources and keeps their newer states.
func (u *union) add(ctx context.Context, sources []input) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(downloads)
	for _, read := range sources {
		number := int32(len(u.sources))
		u.sources = append(u.sources, read)
		group.Go(func() error {
			return read(ctx, func(key, enc []byte, r rank) error {
				if err := record.Check(key, enc); err == nil {
					u.consider(key, enc, number, r)
				} else if r == certain {
					return fmt.Errorf("invalid record: %w", err)
				}
				return nil
			})
		})
	}
	return group.Wait()
}

func (u *union) consider(key, enc []byte, source int32, r rank) {
	c := candidate{hash: ring.Hash(key), ballot: record.PeekBallot(enc), source: source, rank: r}
	if dead, expires := record.Dead(enc, 0); dead || expires != 0 {
		c.dies = max(int64(expires), c.ballot.Stamp.Time().Unix(), 1)
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.era = max(u.era, record.PeekEra(enc))
	state := u.partitions[int(ring.PartitionOf(c.hash, u.manifest.Partitions))]
	if state == nil {
		return
	}
	c.flushed = r != certain && record.Flushed(key, enc, state.era)
	c.skipped = c.flushed
	switch old := state.keys[string(key)]; {
	case old == nil:
		state.keys[string(key)] = new(c)
	case old.rank < c.rank, old.rank == c.rank && old.ballot.Less(c.ballot):
		*old = c
	}
}

// deliver reads the sources again, and passes on every candidate that is not skipped.
func (u *union) deliver(ctx context.Context, sink backup.Sink) error {
	needed, left := map[int32]bool{}, 0
	for _, state := range u.partitions {
		for _, c := range state.keys {
			if !c.skipped {
				needed[c.source] = true
				left++
			}
		}
	}
	turn := make(chan struct{}, 1) // the sink may wait for the disk, and a mutex would stop simulated time
	group, reading := errgroup.WithContext(ctx)
	group.SetLimit(downloads)
	for _, number := range slices.Sorted(maps.Keys(needed)) {
		group.Go(func() error {
			return u.sources[number](reading, func(key, enc []byte, _ rank) error {
				p := partitionOf(key, u.manifest)
				turn <- struct{}{}
				defer func() { <-turn }()
				state := u.partitions[p]
				if state == nil {
					return nil
				}
				c := state.keys[string(key)]
				if c == nil || c.skipped || c.source != number || c.ballot != record.PeekBallot(enc) {
					return nil
				}
				c.skipped = true
				left--
				return sink(ctx, p, []backup.Item{{Key: slices.Clone(key), Value: slices.Clone(enc)}})
			})
		})
	}
	if err := group.Wait(); err != nil || left == 0 {
		return err
	}
	return fmt.Errorf("%w: %d records are no longer readable", errChanged, left)
}

var errChanged = errors.New("the bucket changed during a rebuild")
