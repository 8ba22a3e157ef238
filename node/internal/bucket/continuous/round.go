package continuous

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/record"
)

const (
	// ObjectBytes is the default of Options.ObjectBytes.
	ObjectBytes = 16 << 20
	// groupPartitions is the number of partitions that are polled together.
	groupPartitions = 64
)

// round is one upload of the partitions that a node is responsible for.
type round struct {
	*Log
	base    time.Time
	began   time.Time
	silent  map[ring.NodeID]bool // nodes that are not asked again
	catchUp *catchUp             // nil for an ordinary round, which scans nothing
	closing *Closing             // nil unless the cluster is suspended
	last    bool                 // it follows a final snapshot, so it uploads even if nothing has changed
	pending int                  // bytes of the keys that wait to be read

	adding chan struct{} // a lock for the rest, which is held during an upload
	object backup.LogBuilder
	parts  []string
	failed error // the last upload of a closing round
}

// duty is one partition of a round.
type duty struct {
	p       ring.Partition
	conf    ring.Configuration
	mark    mark
	members map[ring.NodeID]*polled
	keys    map[string]record.Ballot // the highest ballot that a member has reported
	changed bool
	gaps    []ring.NodeID // members whose journals do not count, if an ordinary round needs a scan
	err     error         // why the watermark cannot advance
}

// polled is a member that has answered at the duty's epoch.
type polled struct {
	pageHead      // the last one
	scanned  bool // in this round
}

func (l *Log) newRound(base time.Time) *round {
	return &round{Log: l, base: base, began: l.o.Wall(), silent: map[ring.NodeID]bool{}, adding: make(chan struct{}, 1)}
}

func (r *round) newDuty(p ring.Partition) *duty {
	return &duty{p: p, conf: r.o.Configuration(p), members: map[ring.NodeID]*polled{}}
}

// run uploads the partitions whose journals suffice, and then catches up on the others.
func (r *round) run(ctx context.Context, partitions []ring.Partition) error {
	unscanned, err := r.fromJournals(ctx, partitions)
	if len(unscanned) == 0 {
		return err
	}
	return errors.Join(err, r.scanAll(ctx, unscanned))
}

// fromJournals runs an ordinary round, and returns the partitions that need a scan.
func (r *round) fromJournals(ctx context.Context, partitions []ring.Partition) (unscanned []ring.Partition, _ error) {
	var polled, postponed []*duty
	for group := range slices.Chunk(partitions, groupPartitions) {
		var duties []*duty
		for _, p := range group {
			duties = append(duties, r.newDuty(p))
		}
		if r.collect(ctx, duties); ctx.Err() != nil {
			return nil, ctx.Err()
		}
		for _, d := range duties {
			if errors.Is(d.err, errNeedsScan) {
				postponed, unscanned = append(postponed, d), append(unscanned, d.p)
			} else {
				polled = append(polled, d)
			}
		}
	}
	r.discardGaps(ctx, postponed)
	return unscanned, r.conclude(ctx, polled)
}

// conclude finishes the duties that were collected in full, and returns the error of one that is overdue.
func (r *round) conclude(ctx context.Context, duties []*duty) (failed error) {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	var done []*duty
	for _, d := range duties {
		if d.err == nil {
			done = append(done, d)
		} else if r.overdue(d.p) { // a move or a restart interrupts a round now and then
			failed = fmt.Errorf("partition %d: %w", d.p, d.err)
		}
	}
	if len(done) > 0 {
		if err := r.finish(ctx, done); err != nil {
			return err
		}
	}
	return failed
}

// isLost reports whether an audit has missed an object of p. A closing round finds that out from the bucket.
func (r *round) isLost(p ring.Partition) bool { return r.closing == nil && r.lost[p] }

func (r *round) overdue(p ring.Partition) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Since(r.advanced[p]) >= takeoverIntervals*r.o.Interval
}

// finish uploads the last object with the watermarks, unless the cluster is idle, and tells the other nodes.
func (r *round) finish(ctx context.Context, done []*duty) error {
	changed := slices.ContainsFunc(done, func(d *duty) bool { return d.changed || r.lost[d.p] || r.passesFlush(d) })
	r.mu.Lock()
	r.doubt.observe(r.o.Wall(), r.o.Clock(), r.o.Skew)
	unsure := r.doubt.period
	due := changed || r.changed || time.Since(r.uploaded) >= r.o.Heartbeat || r.last ||
		slices.ContainsFunc(done, r.passesCut)
	due = due || slices.ContainsFunc(done, func(d *duty) bool { return !r.connects(d) }) // to show where a gap ends
	if r.catchUp == nil {
		r.changed = false
	} else { // it has only some of the node's partitions, so the others are due in the next ordinary round
		due, r.changed = true, r.changed || changed
	}
	r.mu.Unlock()
	if due {
		header := backup.LogHeader{Watermarks: r.watermarks(done), Parts: r.parts, Unsure: unsure}
		if err := r.upload(ctx, header); err != nil {
			return err
		}
		r.mu.Lock()
		r.doubt.uploaded(unsure)
		r.mu.Unlock()
		if r.catchUp == nil {
			r.uploaded = time.Now()
		}
	}
	verified, unverified := r.advance(done, due)
	r.confirm(verified, r.vouchingLocation())
	r.confirm(unverified, nil)
	return nil
}

// passesFlush reports whether a delayed flush has fallen due since the partition's last watermark. A recovery applies
// it only if the log reaches its due time, and a cluster that is stopping changes no record to show that.
func (r *round) passesFlush(d *duty) bool {
	if r.o.FlushDue == nil {
		return false
	}
	due := r.o.FlushDue()
	return due.After(time.Unix(0, d.mark.Logged)) && !due.After(r.began)
}

// passesCut reports whether the newest snapshot was cut after the partition's last watermark. A restarted cluster
// continues the log from that cut, so a log that has not reached it by then has a gap.
func (r *round) passesCut(d *duty) bool {
	return r.base.After(time.Unix(0, d.mark.Logged)) && !r.base.After(r.began)
}

func (r *round) watermarks(done []*duty) (all []backup.Watermark) {
	places := map[mark]int{}
	for _, d := range done {
		i, ok := places[d.mark]
		if !ok {
			i, places[d.mark] = len(all), len(all)
			all = append(all, backup.Watermark{
				From: time.Unix(0, d.mark.Logged).UTC(), Idle: time.Unix(0, d.mark.Point).UTC(), To: r.began.UTC(),
			})
		}
		all[i].Partitions = append(all[i].Partitions, int(d.p))
	}
	return all
}

// confirm sends the receipts. If one is lost, the next round uploads the same keys again.
func (r *round) confirm(done []*duty, location []byte) {
	nodes := append([]ring.NodeID{r.o.Self}, r.o.Nodes()...)
	slices.Sort(nodes)
	for _, id := range slices.Compact(nodes) {
		for chunk := range slices.Chunk(done, maxReceipts) {
			receipts := make([]receipt, len(chunk))
			for i, d := range chunk {
				receipts[i] = receipt{Partition: d.p, Mark: d.mark, Changed: d.changed && id != r.o.Self}
				if m := d.members[id]; m != nil {
					receipts[i].Recording, receipts[i].End, receipts[i].Whole = m.Recording, m.End, m.scanned
				}
			}
			r.sendReceipts(id, receipts, location)
		}
	}
}

// add puts a chosen state into the object, and uploads the object once it is full.
func (r *round) add(ctx context.Context, p ring.Partition, read time.Time, keys, states [][]byte) error {
	r.adding <- struct{}{}
	defer func() { <-r.adding }()
	for i, key := range keys {
		r.object.Add(int(p), read, key, states[i])
	}
	r.counters.records.Add(uint64(len(keys)))
	if r.object.Size() < r.o.ObjectBytes {
		return nil
	}
	return r.upload(ctx, backup.LogHeader{})
}

// nextObjectTime keeps names unique, also if the clock is set back.
func (l *Log) nextObjectTime() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.objectTime = time.Unix(0, max(l.o.Wall().UnixNano(), l.objectTime.UnixNano()+1))
	return l.objectTime
}

// upload retries until it succeeds or ctx ends. Meanwhile the changes wait in the members' journals. A closing round
// has no time to wait, neither for another try nor for the rate limit.
func (r *round) upload(ctx context.Context, h backup.LogHeader) error {
	h.Partitions = r.o.Partitions
	at := r.nextObjectTime()
	for {
		var o backup.LogObject
		b, err := r.o.Bucket(ctx)
		if err == nil {
			if r.closing != nil {
				b = b.Unlimited()
			}
			o, err = r.object.Put(ctx, b.WithPriority(), r.o.Cluster, string(r.o.Self), at, h)
		}
		if err == nil {
			if r.closing == nil {
				r.written = append(r.written, o)
			}
			r.parts, r.object = append(r.parts, o.Name), backup.LogBuilder{}
			r.counters.objects.Add(1)
			r.counters.bytes.Add(uint64(o.Size))
			return nil
		}
		if r.closing != nil {
			r.failed = err
			return err
		}
		if r.report(ctx, err); !beat.Sleep(ctx, r.o.Interval) {
			return ctx.Err()
		}
	}
}
