package keyspace

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"time"

	"go.opentelemetry.io/otel/attribute"

	"kai/node/console"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/session"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/flight"
	"kai/node/record"
)

const (
	// restoreBatch and restoreBytes bound the records that one restore request has in flight.
	restoreBatch = 512
	restoreBytes = 1 << 20
	// restoreTries spans about 30 seconds, because restores often run against a cluster that is still recovering.
	restoreTries = 12
)

// recordReader returns the next record of a restore request, or io.EOF.
type recordReader = func() (key, enc []byte, err error)

// Restorer implements web.Restorer.
type Restorer struct {
	Keys *Keyspace
	// Open opens the sessions that write the records. A node passes that of admission control, which slows restores to
	// the rate at which the cluster commits.
	Open session.Opener
}

// MaxRecord implements web.Restorer.
func (to Restorer) MaxRecord() int { return to.Keys.opts.MaxValueBytes + record.Overhead }

// Restore implements web.Restorer. Each record is written by an ordinary consensus round.
func (to Restorer) Restore(
	ctx context.Context, opts console.RestoreOptions, next recordReader,
) (console.Restoration, error) {
	k := to.Keys
	c, err := k.writable()
	if err != nil {
		return console.Restoration{}, err
	}
	ctx, finish := flight.Work(ctx, "restore", "", nil, attribute.String("kai.node.id", string(k.opts.Self)),
		attribute.Bool("kai.overwrite", opts.Mode == console.RestoreOverwrite))
	s := to.Open(session.Client{})
	defer s.Close()
	execute := func(ops []record.Op, results []record.Result) time.Duration { return session.Complete(s, ops, results) }
	r := restore{
		retrier: retrier{keys: k, execute: execute, tries: restoreTries}, mode: opts.Mode, partitions: c.Partitions,
	}
	if opts.DryRun {
		r.execute = predictor{c, k.opts}.execute
	}
	err = r.run(ctx, next)
	finish(err, attribute.Bool("kai.dry_run", opts.DryRun), attribute.Int64("kai.records.restored", r.counts.Restored),
		attribute.Int64("kai.records.newer", r.counts.Newer))
	return r.counts, err
}

// restore is one restore request.
type restore struct {
	retrier
	mode       console.RestoreMode
	counts     console.Restoration
	partitions int
}

func (r *restore) run(ctx context.Context, next recordReader) error {
	for last := false; !last; {
		ops, err := r.readBatch(ctx, next)
		last = err == io.EOF // a failure may wrap it
		if err != nil && !last {
			return err
		}
		r.sort(ops)
		if err := r.apply(ctx, ops); err != nil {
			return err
		}
	}
	if r.mode == console.RestoreMerge {
		return nil // a merge that arrives late loses against any later write
	}
	return r.awaitInFlight(ctx)
}

// sort puts a batch in the order of the replicas' tables, so that their lookups and inserts touch adjacent rows.
// Records of one key keep their order.
func (r *restore) sort(ops []record.Op) {
	partition := func(op *record.Op) ring.Partition { return ring.PartitionOf(ring.Hash(op.Key), r.partitions) }
	slices.SortStableFunc(ops, func(a, b record.Op) int {
		return cmp.Or(cmp.Compare(partition(&a), partition(&b)), bytes.Compare(a.Key, b.Key))
	})
}

// readBatch returns io.EOF along with the last batch.
func (r *restore) readBatch(ctx context.Context, next recordReader) (ops []record.Op, err error) {
	for size := 0; len(ops) < restoreBatch && size < restoreBytes; {
		key, enc, err := next()
		if err != nil {
			return ops, err
		}
		op, err := r.operation(ctx, key, enc)
		if err != nil {
			return nil, err
		}
		if op.Kind == record.Bury && r.mode == console.RestoreMissing {
			r.counts.Dead++ // this mode never deletes
			continue
		}
		ops, size = append(ops, op), size+len(enc)
	}
	return ops, nil
}

// operation returns the mutation that restores a record. An expired record is restored as a deletion that never
// overwrites a newer value, because a client may have renewed it.
func (r *restore) operation(ctx context.Context, key, enc []byte) (op record.Op, err error) {
	if len(key) == 0 || record.Internal(key) {
		return op, fmt.Errorf("invalid key of %d bytes: keys have 1 to %d bytes", len(key), record.MaxKey)
	}
	var rec record.Record
	if err := record.Decode(key, enc, &rec); err != nil {
		return op, fmt.Errorf("key %q: %w", key, err)
	}
	if rec.Expiry != 0 && !r.awaitClock(ctx) {
		return op, cmp.Or(ctx.Err(), errors.New(whyUnchecked+": check kai status, then try again"))
	}
	opts := &r.keys.opts
	op = record.Op{Kind: record.Bury, Key: key}
	field.SetRestoredVersion(&op, rec.Version)
	live := rec.Live(uint32(opts.Wall().Unix()))
	if r.mode == console.RestoreOverwrite && (live || rec.Kind == record.Tombstone) {
		field.SetRestoredVersion(&op, math.MaxUint64) // newer than any version
	}
	switch {
	case !live:
		return op, nil
	case rec.Expiry != 0 && !opts.Expiration:
		return op, fmt.Errorf("key %q has an expiry time: set KAI_EXPIRATION=true on all nodes", key)
	case len(rec.Value) > opts.MaxValueBytes:
		return op, fmt.Errorf("key %q has a value of %d bytes: raise KAI_MAX_VALUE_BYTES", key, len(rec.Value))
	}
	op.Kind, op.Value, op.Flags, op.Expiry, op.Marks = record.Restore, rec.Value, rec.Flags, rec.Expiry, rec.Marks
	if r.mode == console.RestoreMissing {
		op.Kind = record.Add
		field.SetRestoredVersion(&op, 0)
	}
	return op, nil
}

// awaitClock reports whether the clock is confirmed within about the time of restoreTries. A clock that is ahead would
// turn a live record into a deletion, which a retry would apply after the clock's correction.
func (r *restore) awaitClock(ctx context.Context) bool {
	const limit, poll = 30 * time.Second, 100 * time.Millisecond
	for waited := time.Duration(0); !r.keys.opts.WallChecked(); waited += poll {
		if waited >= limit || !beat.Sleep(ctx, poll) {
			return false
		}
	}
	return true
}

// apply runs ops and counts their outcomes. A retry may be refused merely because an earlier attempt with an unknown
// outcome succeeded, so such keys are read back, and count as restored if they hold the snapshot's value.
func (r *restore) apply(ctx context.Context, ops []record.Op) error {
	var reads []record.Op
	written := map[string]record.Op{}
	err := r.decide(ctx, ops, func(op record.Op, result record.Result, uncertain bool) error {
		switch {
		case result.Status != record.Stored && result.Status != record.NotStored:
			return fmt.Errorf("key %q: %s: %s", op.Key, result.Status, result.Detail)
		case op.Kind == record.Bury:
			r.counts.Dead++
		case result.Status == record.Stored:
			r.counts.Restored++
		case uncertain:
			reads, written[string(op.Key)] = append(reads, record.Op{Kind: record.Get, Key: op.Key}), op
		default:
			r.counts.Newer++
		}
		return nil
	})
	if err != nil || len(reads) == 0 {
		return err
	}
	return r.decide(ctx, reads, func(read record.Op, result record.Result, _ bool) error {
		op := written[string(read.Key)]
		if result.Status == record.Found && result.Flags == op.Flags && bytes.Equal(result.Value, op.Value) {
			r.counts.Restored++
		} else {
			r.counts.Newer++
		}
		return nil
	})
}
