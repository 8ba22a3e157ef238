package continuous

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
)

// errNeedsScan is how an ordinary round passes a partition on to a catchUp.
var errNeedsScan = errors.New("its members must be scanned")

// catchUp scans the partitions whose journals have gaps. All the scans together can take much longer than a journal
// lasts, so it alternates between rounds of scans, which take about one interval, and ordinary rounds for the rest.
type catchUp struct {
	*Log
	queue   []ring.Partition
	waiting map[ring.Partition]bool // left out of ordinary rounds: queued, being scanned, or due for the next catchUp
	resumed time.Time               // when the last ordinary round ended
}

// scanAll returns when it has tried each of the partitions once.
func (l *Log) scanAll(ctx context.Context, partitions []ring.Partition) (failed error) {
	c := &catchUp{Log: l, queue: partitions, waiting: map[ring.Partition]bool{}, resumed: time.Now()}
	c.postpone(partitions)
	for len(c.queue) > 0 && ctx.Err() == nil && l.o.Enabled() {
		base := l.base()
		if base.IsZero() {
			break
		}
		progressed, err := c.scanSome(ctx, base)
		if err != nil {
			failed = err
		}
		if len(c.queue) > 0 {
			c.keepUp(ctx, base, progressed)
		}
	}
	return failed
}

func (c *catchUp) postpone(partitions []ring.Partition) {
	for _, p := range partitions {
		c.waiting[p] = true
	}
}

// scanSome runs one round with scans, and reports whether any watermark advanced.
func (c *catchUp) scanSome(ctx context.Context, base time.Time) (progressed bool, err error) {
	r := c.newRound(base)
	r.catchUp = c
	var duties []*duty
	for began := time.Now(); len(c.queue) > 0 && time.Since(began) < c.o.Interval && ctx.Err() == nil; {
		if d := r.newDuty(c.queue[0]); slices.Contains(d.conf.Members, c.o.Self) {
			r.collect(ctx, []*duty{d})
			duties = append(duties, d)
		}
		c.queue = c.queue[1:]
	}
	for _, d := range duties {
		delete(c.waiting, d.p)
		progressed = progressed || d.err == nil
	}
	return progressed, r.conclude(ctx, duties)
}

// pause lets an ordinary round run in the middle of a long scan. It reports whether the scan can go on.
func (c *catchUp) pause(ctx context.Context, scanning *round) bool {
	if time.Since(c.resumed) < 2*c.o.Interval {
		return true
	}
	if scanning.object.Size() > 0 && scanning.upload(ctx, backup.LogHeader{}) != nil { // a node holds one object
		return false
	}
	c.keepUp(ctx, scanning.base, true)
	return true
}

// keepUp runs an ordinary round. While the scans progress, it also keeps other members from taking the queued
// partitions over and repeating their scans: a receipt without a mark does nothing else.
func (c *catchUp) keepUp(ctx context.Context, base time.Time, progressed bool) {
	for chunk := range slices.Chunk(c.queue, maxReceipts) {
		receipts := make([]receipt, len(chunk))
		for i, p := range chunk {
			receipts[i].Partition = p
		}
		for _, id := range c.o.Nodes() {
			if progressed && id != c.o.Self {
				c.sendReceipts(id, receipts, nil)
			}
		}
	}
	others := slices.DeleteFunc(c.duties(), func(p ring.Partition) bool { return c.waiting[p] })
	unscanned, err := c.newRound(base).fromJournals(ctx, others)
	c.postpone(unscanned)
	c.report(ctx, err)
	c.resumed = time.Now()
}

// discardGaps has members stop the journals that a scan will replace. They would fill up while they wait for it, and
// leave no room for the partitions that have caught up.
func (r *round) discardGaps(ctx context.Context, duties []*duty) {
	byNode := map[ring.NodeID][]recording{}
	for _, d := range duties {
		for _, id := range d.gaps {
			byNode[id] = append(byNode[id], recording{d.p, d.members[id].Recording})
		}
	}
	for _, id := range slices.Sorted(maps.Keys(byNode)) {
		for chunk := range slices.Chunk(byNode[id], maxReceipts) {
			r.ask(ctx, id, message.Request{Items: encode([]byte{opDiscard}, chunk)}, r.o.Timeout)
		}
	}
}
