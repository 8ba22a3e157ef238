package continuous

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

const (
	// pendingBytes bounds the keys that a round holds before it reads their states.
	pendingBytes = 4 << 20
	// scanTimeouts is the time for one page of a scan, in units of Options.Timeout.
	scanTimeouts = 5
)

var errTooFewMembers = errors.New("too few members answer; check that they are up and have KAI_BACKUP_CONTINUOUS")

// collect adds every changed key of the duties to the object. It sets the error of those that may lack some.
func (r *round) collect(ctx context.Context, duties []*duty) {
	byNode := map[ring.NodeID][]*duty{}
	for _, d := range duties {
		for _, id := range slices.Concat(d.conf.Members, d.conf.Next) {
			if !slices.Contains(byNode[id], d) {
				byNode[id] = append(byNode[id], d)
			}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(byNode)) {
		r.poll(ctx, id, byNode[id], duties)
	}
	for _, d := range duties {
		if d.mark.Point == 0 || r.isLost(d.p) {
			d.mark = r.restartMark()
		}
		if d.err == nil {
			d.err = errors.Join(r.cover(ctx, d, duties), d.err)
		}
	}
	r.resolve(ctx, duties)
}

// ask waits for a reply. A node that fails is not asked again in this round.
func (r *round) ask(ctx context.Context, id ring.NodeID, q message.Request, timeout time.Duration) ([]byte, bool) {
	if r.silent[id] || !r.counts(id) || !r.o.Peers(id).Healthy() {
		return nil, false
	}
	if q.Kind, q.Bulk, q.Timeout = message.Changes, true, timeout; id == r.o.Self {
		q.Timeout *= 2 // a slow local disk may be the only one
	}
	reply := replicas.Ask(ctx, r.peer(id), q)
	r.silent[id] = reply.Status == message.TimedOut && ctx.Err() == nil
	return reply.Items, reply.Status == message.OK
}

// poll reads a node's journals of some of the duties to their end.
func (r *round) poll(ctx context.Context, id ring.NodeID, open, all []*duty) {
	for len(open) > 0 {
		queries := make([]query, len(open))
		for i, d := range open {
			if queries[i] = (query{Partition: d.p, Epoch: d.conf.Epoch}); d.members[id] != nil {
				queries[i].Offset = d.members[id].End
			}
		}
		reply, ok := r.ask(ctx, id, message.Request{Items: encode([]byte{opPoll}, queries)}, r.o.Timeout)
		if !ok || len(reply) == 0 {
			return
		}
		for len(reply) > 0 && len(open) > 0 {
			head, entries, rest, ok := nextPage(reply)
			if !ok {
				return
			}
			reply = rest
			if !r.take(open[0], id, head, entries) {
				delete(open[0].members, id)
			} else if head.More {
				break
			}
			open = open[1:]
		}
		if r.pending >= pendingBytes {
			r.resolve(ctx, all)
		}
	}
}

// take reports whether a page is usable.
func (r *round) take(d *duty, id ring.NodeID, head pageHead, entries []byte) bool {
	// A watermark in the future would hide the changes until then, so a quorum of clocks must support it.
	if !head.Current || r.began.After(time.Unix(0, head.Now).Add(r.o.Skew)) {
		return false
	}
	if before := d.members[id]; before != nil && before.Recording != head.Recording {
		return false
	}
	d.members[id], d.mark = &polled{pageHead: head}, d.mark.newest(head.Mark)
	return r.note(d, entries)
}

// note adds entries to the keys that must be read. It reports whether they are well formed.
func (r *round) note(d *duty, entries []byte) bool {
	if d.keys == nil && len(entries) > 0 {
		d.keys = make(map[string]record.Ballot, len(entries)/(4*entryOverhead))
	}
	for len(entries) > 0 {
		key, b, rest, ok := nextEntry(entries)
		if !ok {
			return false
		}
		if known := d.keys[string(key)]; known.Less(b) {
			d.keys[string(key)] = b
			r.pending += entryOverhead + len(key)
		}
		entries, d.changed = rest, true
	}
	return true
}

// cover makes sure that so many members have reported all their changes that every write quorum includes one. It
// scans members with a gap in their journal only if the others are too few.
func (r *round) cover(ctx context.Context, d *duty, all []*duty) error {
	answered := func(ids []ring.NodeID) (found []ring.NodeID, need int) {
		for _, id := range ids {
			if m := d.members[id]; m != nil && !m.More {
				found = append(found, id)
			}
		}
		return found, replicas.Cover.Size(r.o.Quorum, len(ids))
	}
	// During a move, the new members must confirm that they have not gone on alone.
	if found, need := answered(d.conf.Next); len(d.conf.Next) > 0 && len(found) < need {
		return errTooFewMembers
	}
	found, need := answered(d.conf.Members)
	if len(found) < need {
		return errTooFewMembers
	}
	since := time.Unix(0, d.mark.Point).Add(-r.o.Margin)
	var gaps []ring.NodeID
	for _, id := range found {
		m := d.members[id]
		if !r.isLost(d.p) && (m.Whole || m.Started <= since.UnixNano()) {
			need--
		} else {
			gaps = append(gaps, id)
		}
	}
	if need > 0 && r.catchUp == nil {
		d.gaps = gaps
		return errNeedsScan
	}
	for _, id := range gaps {
		if need > 0 && r.scan(ctx, id, d, since, all) {
			d.members[id].scanned = true
			need--
		}
	}
	if need > 0 {
		return fmt.Errorf("cannot scan enough of the members %v; check their logs for disk errors", gaps)
	}
	return nil
}

// scan notes the records of a member that were proposed since a time, and reports whether it has seen all of them.
func (r *round) scan(ctx context.Context, id ring.NodeID, d *duty, since time.Time, all []*duty) bool {
	r.counters.scans.Add(1)
	q := message.Request{Partition: d.p, Epoch: d.conf.Epoch, Items: encode([]byte{opScan}, since.UnixNano())}
	for {
		reply, ok := r.ask(ctx, id, q, scanTimeouts*r.o.Timeout)
		if !ok || len(reply) == 0 || int(reply[0]) >= len(reply) || !r.note(d, reply[1+int(reply[0]):]) {
			return false
		}
		if r.pending >= pendingBytes {
			r.resolve(ctx, all)
		}
		cursor := reply[1:][:reply[0]]
		if len(cursor) == 0 {
			return true
		}
		field.SetCursor(&q, cursor)
		if !r.catchUp.pause(ctx, r) {
			return false
		}
	}
}
