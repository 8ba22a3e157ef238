package keyspace

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/replication/session"
	"kai/node/record"
)

const (
	// reclaimedMeta names the stored progress: the era, then for each partition the epoch in which it was reclaimed.
	reclaimedMeta = "reclaimed"
	// reclaimRest is how many times as long as it works the reclaimer rests, to leave the node to clients.
	reclaimRest = 3
	// reclaimWait is how many ticks pass before a node takes on partitions that another should have reclaimed, or
	// that failed.
	reclaimWait = 10
)

// reclaimer replaces flushed values by tombstones, which are then purged like any other. A partition is scanned once
// for each era, and again after a move, which may have brought flushed values.
type reclaimer struct {
	keys    *Keyspace
	cluster *Cluster
	era     uint32
	epochs  []uint32 // by partition; 0 if it is not reclaimed in this era
}

// reclaimFlushed runs until ctx ends.
func (k *Keyspace) reclaimFlushed(ctx context.Context) {
	var r *reclaimer
	for idle := 0; beat.Wait(ctx, k.opts.Tick); idle++ {
		c := k.cluster.Load()
		if c == nil || c.era() == 0 || k.opts.Gate.Closed() || !c.Peers(k.opts.Self).Healthy() {
			continue
		}
		if r == nil {
			r = loadReclaimer(k, c)
		}
		if era := c.era(); era != r.era {
			r.era, idle = era, 0
			clear(r.epochs)
		}
		if idle%reclaimWait == 0 {
			r.pass(ctx, idle == 0)
		}
	}
}

func loadReclaimer(k *Keyspace, c *Cluster) *reclaimer {
	r := &reclaimer{keys: k, cluster: c, epochs: make([]uint32, c.Partitions)}
	if b, err := c.Meta.Meta(reclaimedMeta); err == nil && len(b) == 4+4*c.Partitions { // otherwise it scans again
		r.era = binary.BigEndian.Uint32(b)
		for p := range r.epochs {
			r.epochs[p] = binary.BigEndian.Uint32(b[4+4*p:])
		}
	}
	return r
}

// pass reclaims the partitions that need it: with ownOnly, those whose first member this node is.
func (r *reclaimer) pass(ctx context.Context, ownOnly bool) {
	k, c := r.keys, r.cluster
	s := k.Session()
	defer s.Close()
	began, values, progressed := time.Now(), 0, false
	for p := range ring.Partition(c.Partitions) {
		conf := c.Table.Configuration(p)
		place := slices.Index(conf.Members, k.opts.Self)
		if r.epochs[p] == conf.Epoch || len(conf.Next) > 0 || place < 0 || ownOnly && place > 0 {
			continue
		}
		n, err := r.partition(ctx, s, p)
		if values += n; ctx.Err() != nil || k.opts.Gate.Closed() {
			return
		}
		if err != nil {
			k.opts.Logger.Debug("cannot reclaim flushed values; will retry", "partition", p, "error", err)
			continue
		}
		r.epochs[p], progressed = conf.Epoch, true
	}
	if values > 0 {
		k.opts.Logger.Info("flushed values reclaimed", "records", values,
			"took", time.Since(began).Round(time.Millisecond).String())
	}
	if progressed {
		stored := binary.BigEndian.AppendUint32(nil, r.era)
		for _, epoch := range r.epochs {
			stored = binary.BigEndian.AppendUint32(stored, epoch)
		}
		_ = cluster.PutMeta(ctx, c.Meta, reclaimedMeta, stored) // a failure costs one scan after a restart
	}
}

// partition reclaims the flushed values of p that this node holds, and returns their number.
func (r *reclaimer) partition(ctx context.Context, s session.Session, p ring.Partition) (values int, err error) {
	paced := func(work func() error) error {
		began := time.Now()
		if err := work(); err != nil {
			return err
		}
		beat.Sleep(ctx, min(reclaimRest*time.Since(began), r.keys.opts.Tick))
		return ctx.Err()
	}
	for cursor, more := []byte(nil), true; more; more = cursor != nil {
		var page deletions
		if err := paced(func() (err error) {
			page, cursor, err = r.scan(p, cursor)
			return err
		}); err != nil {
			return values, err
		}
		for _, batch := range page.batches {
			if err := paced(func() error { return deleteBatch(ctx, s, batch) }); err != nil {
				return values, err
			}
			values += len(batch)
		}
	}
	return values, nil
}

// scan returns the operations for the next page of p, and the cursor after it: nil if it was the last. Any mutation
// reclaims a flushed value. A Bury of version 0 does nothing else, so it spares a value that was written meanwhile.
func (r *reclaimer) scan(p ring.Partition, after []byte) (page deletions, next []byte, err error) {
	seen := 0
	err = r.cluster.Heads(p, after, func(key, head []byte, omitted int) error {
		if record.Flushed(key, head, r.era) {
			page.add(record.Bury, key, len(head)+omitted)
		}
		if seen++; seen < flushPage {
			return nil
		}
		next = slices.Clone(key)
		return errPageFull
	})
	if errors.Is(err, errPageFull) {
		err = nil
	}
	return page, next, err
}
