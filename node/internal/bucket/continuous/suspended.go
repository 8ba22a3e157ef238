package continuous

import (
	"context"
	"fmt"
	"slices"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// Suspended replicas cannot write a key back, so a closing round takes the highest ballot among N-W+1 of them, as a
// final snapshot does. Every write quorum, past or future, includes one that accepted the write before its suspension.

// maxReads bounds the opRead requests that a node serves at once.
const maxReads = 64

// noBallot is below every ballot. An entry cannot hold the zero one.
var noBallot = record.Ballot{Stamp: 1}

// readSuspended is round.read for a closing round.
func (r *round) readSuspended(ctx context.Context, b batch) bool {
	for len(b.keys) > 0 {
		read := r.o.Wall()
		states, err := r.merged(ctx, b.duty, b.keys)
		if err != nil {
			return false
		}
		var keys [][]byte
		for i, state := range states {
			if state != nil { // otherwise the journal has named a proposal that no write quorum has
				keys = append(keys, b.keys[i])
			}
		}
		b.keys = b.keys[len(states):]
		if r.add(ctx, b.duty.p, read, keys, slices.DeleteFunc(states, func(s []byte) bool { return s == nil })) != nil {
			return false
		}
	}
	return true
}

// merged returns the newest states of the first few keys, at least one. A key that no member has is nil.
func (r *round) merged(ctx context.Context, d *duty, keys [][]byte) ([][]byte, error) {
	members := slices.Clone(d.conf.Members)
	if self := slices.Index(members, r.o.Self); self > 0 { // first, so that the others send only what is newer
		members[0], members[self] = members[self], members[0]
	}
	states, need := make([][]byte, len(keys)), replicas.Cover.Size(r.o.Quorum, len(members))
	for _, id := range members {
		if !r.counts(id) || !r.o.Peers(id).Healthy() {
			continue
		}
		if n := r.readNewer(ctx, id, d, keys, states); n > 0 {
			if states, need = states[:n], need-1; need == 0 {
				return states, nil
			}
		}
	}
	return nil, fmt.Errorf("too few members of partition %d answer", d.p)
}

// counts reports whether a round may rely on a node.
func (r *round) counts(id ring.NodeID) bool {
	return r.closing == nil || r.closing.Suspended[id]
}

// readNewer replaces the states of which a member has newer ones. It returns how many keys the member has answered.
func (r *round) readNewer(ctx context.Context, id ring.NodeID, d *duty, keys, states [][]byte) (answered int) {
	items := []byte{opRead}
	for i, state := range states {
		known := noBallot
		if state != nil {
			known = record.PeekBallot(state)
		}
		items = appendEntry(items, keys[i], known)
	}
	reply := replicas.Ask(ctx, r.peer(id), message.Request{
		Kind: message.Changes, Partition: d.p, Epoch: d.conf.Epoch, Items: items, Bulk: true, Timeout: r.o.Timeout,
	})
	for rest := reply.Items; reply.Status == message.OK && len(rest) > 0 && answered < len(states); answered++ {
		_, enc, next, ok := backup.NextRecord(rest)
		if !ok || len(enc) > 0 && record.Check(keys[answered], enc) != nil {
			return 0
		}
		if rest = next; len(enc) > 0 {
			states[answered] = enc
		}
	}
	return answered
}

// readPage answers opRead from the local store.
func (l *Log) readPage(p ring.Partition, epoch uint32, entries []byte) message.Reply {
	var page, enc []byte
	for len(entries) > 0 {
		key, known, rest, ok := nextEntry(entries)
		if !ok {
			return message.Reply{Status: message.Invalid}
		}
		var err error
		if enc, _, err = l.o.Get(enc[:0], p, ring.Hash(key), key); err != nil {
			return message.Reply{Status: message.Corrupt}
		}
		if !known.Less(record.PeekBallot(enc)) {
			enc = enc[:0]
		}
		if len(page) > 0 && len(page)+len(enc) > pageBytes {
			break
		}
		page, entries = backup.AppendRecord(page, nil, enc), rest
	}
	if _, member := l.follows(p, epoch); !member {
		return message.Reply{Status: message.NotReplica}
	}
	return message.Reply{Status: message.OK, Items: page}
}
