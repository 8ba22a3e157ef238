package keyspace

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/replication/session"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

const (
	// flushTimeout bounds a whole flush_all.
	flushTimeout = 5 * time.Minute
	// flushTries is how often a partition is tried, one second apart: nodes restart and partitions move.
	flushTries = 10
	// flushPage and flushPageTime bound one scan, in keys to delete and in time.
	flushPage     = 4096
	flushPageTime = time.Second
	// flushBatch and flushBatchBytes bound the keys that are deleted concurrently, and the values that this reads.
	flushBatch      = 128
	flushBatchBytes = 1 << 20
)

var (
	errInFlight = errors.New("a deletion has an unknown outcome and may still be applied")
	errPageFull = errors.New("page is full")
)

// flush deletes every key now, two partitions per node at a time.
func (k *Keyspace) flush(ctx context.Context) error {
	c, err := k.writable()
	if err != nil {
		return err
	}
	nodes := map[ring.NodeID]bool{k.opts.Self: true}
	for p := range c.Partitions {
		for _, id := range c.Table.Configuration(ring.Partition(p)).Members {
			nodes[id] = true
		}
	}
	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(2 * len(nodes))
	for p := range c.Partitions {
		group.Go(func() error { return k.flushPartition(ctx, c, ring.Partition(p)) })
	}
	if err := group.Wait(); err != nil {
		return fmt.Errorf("flush_all incomplete: %w", err)
	}
	return nil
}

// flushPartition asks each member of p to delete the keys it holds, and succeeds if a read quorum did. Members are
// asked in turn because the first leaves little work for the others.
func (k *Keyspace) flushPartition(ctx context.Context, c *Cluster, p ring.Partition) error {
	for try := 1; ; try++ {
		conf := c.Table.Configuration(p)
		flushed := 0
		for _, id := range conf.Members {
			if k.flushMember(ctx, c, id, p, conf.Epoch) {
				flushed++
			}
		}
		switch {
		case ctx.Err() != nil: // even with a quorum: another member may still be deleting
			return ctx.Err()
		case flushed >= replicas.Read.Size(c.Quorum, len(conf.Members)):
			return nil
		case try == flushTries:
			return fmt.Errorf("too few replicas of partition %d responded: check kai status, then try again", p)
		}
		beat.Sleep(ctx, time.Second)
	}
}

// flushMember asks a member of p to delete the keys it holds, and reports whether it did.
//
// A member that runs out of time replies Busy with a cursor, and resumes from it in the next request. Builds without
// cursors ignore it and never return one.
func (k *Keyspace) flushMember(ctx context.Context, c *Cluster, id ring.NodeID, p ring.Partition, epoch uint32) bool {
	peers := replicas.Route(k.opts.Self, func(call *message.Call) { k.serveFlush(ctx, c, call) }, c.Peers)
	request := message.Request{Kind: message.Flush, Partition: p, Epoch: epoch, Timeout: inFlightLimit}
	for {
		reply := replicas.Ask(ctx, peers(id), request)
		if reply.Status == message.TimedOut {
			beat.Sleep(ctx, inFlightLimit) // the member, or a request that it sent, may still delete
		}
		cursor := field.NextCursor(&reply)
		if reply.Status != message.Busy || len(cursor) == 0 {
			return reply.Status == message.OK
		}
		field.SetCursor(&request, cursor)
	}
}

// serveFlush answers a Flush request. Its work counts only if this node was a writable member of the partition at
// the request's epoch throughout: otherwise records may have moved away before they were scanned.
func (k *Keyspace) serveFlush(ctx context.Context, c *Cluster, call *message.Call) {
	defer call.Completion.Done(call)
	ctx, cancel := context.WithTimeout(ctx, call.Timeout*3/4)
	defer cancel()
	p := call.Partition
	member := func() bool {
		return int(p) < c.Partitions && c.Peers(k.opts.Self).Healthy() && !k.opts.Gate.Closed() &&
			c.Table.Configuration(p).Epoch == call.Epoch
	}
	call.Reply = message.Reply{Status: message.NotReplica}
	if !member() {
		return
	}
	after := field.Cursor(&call.Request)
	cursor, err := k.deleteAfter(ctx, c, p, after)
	resumable := errors.Is(err, context.DeadlineExceeded) && !slices.Equal(cursor, after)
	switch {
	case err != nil && !resumable:
		k.opts.Logger.Warn("flush_all failed on a partition", "partition", p, "error", err)
		call.Reply.Status = message.Busy
		if errors.Is(err, errInFlight) {
			call.Reply.Status = message.TimedOut
		}
	case !member():
	case resumable:
		call.Reply.Status = message.Busy
		field.SetNextCursor(&call.Reply, cursor)
	default:
		call.Reply.Status = message.OK
	}
}

// deleteAfter deletes the local keys of p that follow cursor. On an error it returns the key that it has reached.
func (k *Keyspace) deleteAfter(ctx context.Context, c *Cluster, p ring.Partition, cursor []byte) ([]byte, error) {
	s := k.Session()
	defer s.Close()
	for ctx.Err() == nil {
		deletes, next, err := scanPage(c, p, cursor)
		if err != nil {
			return cursor, err
		}
		for _, batch := range deletes.batches {
			if err := deleteBatch(ctx, s, batch); err != nil {
				return cursor, err
			}
			cursor = batch[len(batch)-1].Key
		}
		if next == nil {
			return cursor, nil
		}
		cursor = next
	}
	return cursor, ctx.Err()
}

// scanPage returns deletions for the next page of p, and the cursor after that page: nil if it was the last.
func scanPage(c *Cluster, p ring.Partition, after []byte) (deletes deletions, next []byte, err error) {
	began := time.Now()
	err = c.Scan(p, after, func(key, enc []byte) error {
		// A record that is corrupt here is found by another replica's scan.
		var r record.Record
		if record.Decode(key, enc, &r) == nil && r.Kind == record.Value && !record.Internal(key) {
			deletes.add(record.Delete, key, len(enc))
		}
		if deletes.keys == flushPage || time.Since(began) >= flushPageTime {
			next = slices.Clone(key)
			return errPageFull
		}
		return nil
	})
	if errors.Is(err, errPageFull) {
		err = nil
	}
	return deletes, next, err
}

// deletions gathers the deletions of a scan in batches. They pass no admission control, and each reads its key's value.
type deletions struct {
	batches [][]record.Op
	keys    int
	bytes   int // of the records of the last batch
}

// add appends the deletion of a key whose record has that size.
func (d *deletions) add(kind record.OpKind, key []byte, size int) {
	last := len(d.batches) - 1
	if last < 0 || len(d.batches[last]) == flushBatch || d.bytes+size > flushBatchBytes {
		d.batches, d.bytes, last = append(d.batches, nil), 0, last+1
	}
	d.batches[last] = append(d.batches[last], record.Op{Kind: kind, Key: slices.Clone(key)})
	d.keys, d.bytes = d.keys+1, d.bytes+size
}

func deleteBatch(ctx context.Context, s session.Session, deletes []record.Op) (err error) {
	if err := ctx.Err(); err != nil {
		return err
	}
	results := make([]record.Result, len(deletes))
	s.Execute(deletes, results)
	for _, result := range results {
		switch result.Status {
		case record.Deleted, record.NotFound, record.NotStored:
		case record.Unknown:
			return fmt.Errorf("%w: %s", errInFlight, result.Detail)
		default:
			err = fmt.Errorf("a deletion failed with status %s: %s", result.Status, result.Detail)
		}
	}
	return err
}
