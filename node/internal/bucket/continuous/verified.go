package continuous

import (
	"context"
	"slices"
	"time"

	"gocloud.dev/blob"

	"kai/backup"
	"kai/node/internal/base/ring"
)

// A mark says that some node has uploaded a partition's changes to its bucket. That need not be this node's bucket:
// marks survive a rolling change of KAI_BACKUP_URL. Rounds continue from any mark, so that readers see what is missing
// as a gap. Everything that relies on the bucket's contents uses verified marks only.

// verification is what a node knows about a partition's log in its own bucket.
type verification struct {
	// mark is the newest one to which the log is known to lead from a snapshot.
	mark mark
	// first is Logged of the first mark that this process has heard of since its last sample. The node takes no peer's
	// word until it has verified that one itself, because the same URL may lead the two to different buckets.
	first int64
	// sampled means that the node has taken its peers' word before its last sample.
	sampled bool
}

// end returns the time, in Unix nanoseconds, up to which the bucket is known to have no gap.
func (v verification) end(base time.Time) int64 {
	if base.IsZero() {
		return v.mark.Logged
	}
	return max(v.mark.Logged, base.UnixNano())
}

// verifiedMark returns the newest mark of p that holds for this node's bucket.
func (l *Log) verifiedMark(p ring.Partition) mark {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.verified[p].mark
}

// learn takes the marks of receipts. vouched means that their sender has verified them for a bucket with the same URL.
func (l *Log) learn(receipts []receipt, vouched bool) {
	base, now := l.base(), time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if slices.ContainsFunc(receipts, func(r receipt) bool { return r.Changed }) && !now.Before(l.nextSample) {
		l.sample(base)
	}
	for _, r := range receipts {
		l.marks[r.Partition], l.advanced[r.Partition] = l.marks[r.Partition].newest(r.Mark), now
		l.changed = l.changed || r.Changed
		v := &l.verified[r.Partition]
		if v.first == 0 && !l.founder {
			v.first = r.Mark.Logged
		}
		trusted := vouched && v.first <= v.end(base)
		if trusted || r.Mark.Logged <= v.end(base) {
			v.mark = v.mark.newest(r.Mark)
			continue
		}
		select {
		case l.unverified <- struct{}{}:
		default:
		}
	}
}

// sample has the node verify the next mark of each partition itself. The caller holds mu.
func (l *Log) sample(base time.Time) {
	founder := l.founder
	l.founder, l.nextSample = false, time.Now().Add(l.o.Heartbeat)
	for p := range l.verified {
		if v := &l.verified[p]; v.first <= v.end(base) {
			v.first, v.sampled = 0, v.sampled || v.first != 0 || founder
		}
	}
}

// abandonSample follows an error of the bucket, which is no evidence that the peers use another one. The next sample
// comes sooner. The caller holds mu.
func (l *Log) abandonSample(base time.Time) {
	if soon := time.Now().Add(l.o.Heartbeat / 10); soon.Before(l.nextSample) {
		l.nextSample = soon
	}
	for p := range l.verified {
		if v := &l.verified[p]; v.sampled {
			v.first = v.end(base)
		}
	}
}

// followHandle wraps the opener of a Log. A new handle may lead to another directory, so it makes a sample due.
func (l *Log) followHandle(open func(context.Context) (*backup.Bucket, error)) {
	var last *blob.Bucket
	l.o.Bucket = func(ctx context.Context) (*backup.Bucket, error) {
		b, err := open(ctx)
		if err != nil {
			return nil, err
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		if last != nil && last != b.Bucket {
			l.nextSample = time.Time{}
		}
		last = b.Bucket
		return b, nil
	}
}

// vouchingLocation returns what receipts of verified marks carry. A node that lacks its peers' log vouches for nothing,
// because they then lack its own.
func (l *Log) vouchingLocation() []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.gap != "" {
		return nil
	}
	return l.location[:]
}

// connects reports whether the duty continues a log that this node's bucket is known to hold. The caller holds mu.
func (r *round) connects(d *duty) bool { return d.mark.Logged <= r.verified[d.p].end(r.base) }

// advance moves the marks of finished duties to the round's time, and divides the duties by whether their new marks
// are verified. uploaded is false if the round had nothing to upload.
func (r *round) advance(done []*duty, uploaded bool) (verified, unverified []*duty) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, d := range done {
		connected := r.connects(d)
		d.mark.Point = r.began.UnixNano()
		if uploaded {
			d.mark.Logged = d.mark.Point
		}
		delete(r.lost, d.p)
		if connected {
			r.verified[d.p].mark = r.verified[d.p].mark.newest(d.mark)
			verified = append(verified, d)
		} else {
			unverified = append(unverified, d)
		}
	}
	return verified, unverified
}

// restartMark returns where a round continues if no mark is usable. That is the newest snapshot's cut, even if only
// the disk remembers that snapshot: a scan cannot find the deletions before it, whose tombstones may be purged.
func (r *round) restartMark() mark {
	remembered := r.o.RememberedCut
	if remembered.After(r.began) {
		remembered = r.began
	}
	from := later(r.base, remembered).UnixNano()
	return mark{Logged: from, Point: from}
}
