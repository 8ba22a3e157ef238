// Package rebuild reads the damaged partitions of a snapshot with the help of other objects in the bucket.
//
// A snapshot's tables and manifest hold the number of records of each leaf and partition, and a sum over their keys
// and ballots. A rebuild collects the newest state of each key from the intact frames, from other snapshots and from
// the log, and delivers a leaf only if it has that number and that sum. It is then the very leaf that was lost,
// whatever the sources lack: a missing write, a missing deletion or a flushed value would change the sum. All nodes
// therefore load identical data, whether they read the original or rebuild it, and need not agree on sources.
package rebuild

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"kai/backup"
	"kai/node/internal/base/ring"
)

// batchRecords bounds the keys that are held at once, unless one partition has more. Values are never held.
const batchRecords = 1 << 18

// Options configure Read.
type Options struct {
	// Partitions are those to read.
	Partitions []int
	// Accepted are partitions whose loss an operator has accepted. Their newest known states are delivered even
	// without proof, so recent writes may be missing and deleted keys may return.
	Accepted []int

	heirs []string // the snapshots that have led to this one
}

// Result lists the partitions that were damaged.
type Result struct {
	// Rebuilt partitions were delivered exactly as the snapshot had them, and Salvaged ones without that proof.
	Rebuilt, Salvaged []int
	// Lost partitions were not delivered, or only in part. Whatever was delivered is the snapshot's state of its key.
	Lost []backup.Fault
}

// Read passes the records of some partitions of m to sink, one call at a time. A record may be passed twice. An error
// means that the bucket or the sink failed; damage is reported in the result.
func Read(ctx context.Context, b *backup.Bucket, m *backup.Manifest, o Options, sink backup.Sink) (Result, error) {
	r := &reader{bucket: b, manifest: m, o: o, sink: sink}
	inherited := map[string][]int{}
	var batch []int
	var records int64
	for _, p := range o.Partitions {
		e := m.Entries[p]
		if e.Unavailable != "" {
			inherited[e.Unavailable] = append(inherited[e.Unavailable], p)
			continue
		}
		if records += e.Records; records > batchRecords {
			if err := r.readBatch(ctx, batch); err != nil {
				return r.result, err
			}
			batch, records = nil, e.Records
		}
		batch = append(batch, p)
	}
	err := r.readBatch(ctx, batch)
	for name, partitions := range inherited {
		if err == nil {
			err = r.readInherited(ctx, name, partitions)
		}
	}
	slices.Sort(r.result.Rebuilt)
	slices.Sort(r.result.Salvaged)
	slices.SortFunc(r.result.Lost, func(x, y backup.Fault) int { return cmp.Compare(x.Partition, y.Partition) })
	return r.result, err
}

// reader is one call of Read.
type reader struct {
	bucket   *backup.Bucket
	manifest *backup.Manifest
	o        Options
	sink     backup.Sink
	result   Result
	catalog  catalog
	// countedEra is the latest era that any source has shown. It stands in for that of an entry of release d30f2ac.
	countedEra uint32
}

// readBatch tries more and more sources, cheap ones first. Each try starts afresh, because a source may hold a state
// that the snapshot does not, such as a proposal that was never chosen.
func (r *reader) readBatch(ctx context.Context, todo []int) error {
	faults := map[int]error{}
	for _, sources := range [][]collector{
		{}, {r.addRepairs}, {r.addDisks}, {r.addDisks, r.addHistory}, {r.addDisks, r.addHistory, r.addOrigin},
	} {
		if len(todo) == 0 {
			return nil
		}
		u, err := r.collect(ctx, todo, sources)
		if err != nil {
			return err
		}
		todo = nil
		for _, p := range u.wanted {
			state := u.partitions[p]
			switch faults[p] = state.remains.Err; {
			case !r.prove(state):
				todo = append(todo, p)
				delete(u.partitions, p)
			case faults[p] != nil:
				r.result.Rebuilt = append(r.result.Rebuilt, p)
			}
		}
		if err := u.deliver(ctx, r.sink); err != nil {
			return err
		}
	}
	var accepted []int
	for _, p := range todo {
		if r.accepted(p) {
			accepted = append(accepted, p)
		} else {
			r.result.Lost = append(r.result.Lost, backup.Fault{Partition: p, Err: faults[p]})
		}
	}
	return r.salvage(ctx, accepted)
}

// salvage delivers the newest states that any source has. Leaves that can be proven are still exact.
func (r *reader) salvage(ctx context.Context, partitions []int) error {
	if len(partitions) == 0 {
		return nil
	}
	u, err := r.collect(ctx, partitions, []collector{r.addRepairs, r.addDisks, r.addHistory, r.addOrigin})
	if err != nil {
		return err
	}
	for _, state := range u.partitions {
		for _, g := range state.groups() {
			g.prove()
		}
	}
	r.result.Salvaged = append(r.result.Salvaged, partitions...)
	return u.deliver(ctx, r.sink)
}

func partitionOf(key []byte, m *backup.Manifest) int {
	return int(ring.PartitionOf(ring.Hash(key), m.Partitions))
}

// overlapping maps partitions, out of from, to those out of to that share keys with them. Both are powers of two.
func overlapping(partitions []int, from, to int) []int {
	set := map[int]bool{}
	for _, p := range partitions {
		for i := range max(to/from, 1) {
			set[p*to/from+i] = true
		}
	}
	return slices.Sorted(maps.Keys(set))
}
