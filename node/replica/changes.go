package replica

import (
	"bytes"
	"slices"

	"kai/node/message"
	"kai/node/record"
	"kai/node/ring"
)

// EarlierSums returns sums that a leaf has had, starting with the current one; none if that is unknown. The replica
// holds every record of those states or a newer one, because the list ends at the last purge.
func (r *Replica) EarlierSums(p ring.Partition, leaf int) []uint64 {
	st, l := &r.stripes[leaf], &r.leaves(p)[leaf]
	st.mu.Lock()
	defer st.mu.Unlock()
	if !l.known {
		return nil
	}
	sums := []uint64{l.sum}
	r.history.undo(p, leaf, func(e logged) bool {
		if e.after != 0 {
			sums = append(sums, sums[len(sums)-1]-e.after+e.Term)
		}
		return e.after != 0 && len(sums) < message.MaxEarlierSums
	})
	return sums
}

// undoUntil returns a leaf's entries, newest first, back to the last time at which it had one of the sums.
func (r *Replica) undoUntil(p ring.Partition, q message.Question) (entries []logged, reached bool) {
	st, l := &r.stripes[q.Leaf], &r.leaves(p)[q.Leaf]
	st.mu.Lock()
	defer st.mu.Unlock()
	if !l.known {
		return nil, false
	}
	sum := l.sum
	if reached = slices.Contains(q.Sums, sum); !reached {
		r.history.undo(p, q.Leaf, func(e logged) bool {
			e.Key = bytes.Clone(e.Key)
			entries, sum = append(entries, e), sum-e.after+e.Term
			reached = slices.Contains(q.Sums, sum)
			return !reached
		})
	}
	return entries, reached
}

// changesSince answers a question with one change for each key.
func (r *Replica) changesSince(p ring.Partition, q message.Question) (changes []message.Change, known bool) {
	entries, reached := r.undoUntil(p, q)
	if !reached {
		return nil, false
	}
	index := map[string]int{}
	for _, e := range entries {
		switch i, again := index[string(e.Key)]; {
		case !again:
			index[string(e.Key)], changes = len(changes), append(changes, e.Change)
		case changes[i].Term == e.after:
			changes[i] = e.Change
		default: // two commits of the key finished out of order
			return nil, false
		}
	}
	return changes, true
}

// answerHistory answers a History request.
func (r *Replica) answerHistory(call *message.Call, patient bool) {
	if !patient { // it needs no disk, but may take a while
		r.aside(call)
		return
	}
	answers := call.Room[:0]
	for rest, more := call.Request.Items, true; more && len(rest) > 0; {
		q, next, ok := message.NextQuestion(rest)
		if rest = next; !ok {
			call.Reply.Status = message.Invalid
			call.Completion.Done(call)
			return
		}
		changes, known := r.changesSince(call.Partition, q)
		answers, more = message.AppendChanges(answers, changes, known)
	}
	r.answerIfServing(call, answers)
}

// fetch answers a Fetch request.
func (r *Replica) fetch(call *message.Call, patient bool) {
	if !patient {
		r.aside(call)
		return
	}
	var enc []byte
	answers := call.Room[:0]
	doubt := false
	for rest, more := call.Request.Items, true; more && len(rest) > 0; {
		key, next, ok := message.NextKey(rest)
		hash := ring.Hash(key)
		if rest = next; !ok || ring.PartitionOf(hash, len(r.parts)) != call.Partition {
			call.Reply.Status = message.Invalid
			call.Completion.Done(call)
			return
		}
		var found bool
		var err error
		if enc, found, _, err = r.load(call.Partition, hash, key, enc[:0], true); err != nil {
			r.refuse(call, err)
			call.Completion.Done(call)
			return
		}
		if !found {
			enc = enc[:0]
		}
		doubt = doubt || r.contradictsIndex(call.Partition, hash, key, enc)
		answers, more = message.AppendFetched(answers, enc)
	}
	// A snapshot would store a record that the disk has lost as purged. The partition's tally decides.
	if doubt && !r.lacks.repairs {
		if err := r.Heads(call.Partition, nil, func(_, _ []byte, _ int) error { return nil }); err != nil {
			r.refuse(call, err)
			call.Completion.Done(call)
			return
		}
	}
	r.answerIfServing(call, answers)
}

// contradictsIndex reports whether the key's last entry in the change index differs from enc, which was just read, and
// from what memory has by now. An empty enc stands for no record.
func (r *Replica) contradictsIndex(p ring.Partition, hash uint64, key, enc []byte) (differs bool) {
	st := r.stripe(hash)
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.pending(hash) != nil {
		return false
	}
	b, _, known := r.peekBallot(p, hash, key)
	if !known && len(enc) > 0 {
		b = record.PeekBallot(enc)
	}
	r.history.undo(p, message.Leaf(hash), func(e logged) bool {
		last := bytes.Equal(e.Key, key)
		differs = last && e.after != message.Term(hash, b)
		return !last
	})
	return differs
}

// answerIfServing checks the epoch again. The records of a partition that has just moved away must not look purged.
func (r *Replica) answerIfServing(call *message.Call, items []byte) {
	if call.Room = items; r.admit(call) {
		call.Reply.Items = items
	}
	call.Completion.Done(call)
}
