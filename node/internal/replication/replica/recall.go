package replica

import (
	"bytes"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/changelog"
	"kai/node/internal/wire/message"
)

// recallBytes bounds the changes that one reading of the change log collects. It is about what fits into a reply.
const recallBytes = 256 << 10

// cheapReadings is how often a partition's log may be read for one list of questions, whatever a scan would cost.
const cheapReadings = 16

// changeOverhead is the size of a change in a reply, without its key.
const changeOverhead = 13

// undoing collects the changes of one leaf from its entries, newest first.
type undoing struct {
	sums    []uint64 // to be reached
	sum     uint64   // that the leaf had before the entries so far
	changes []message.Change
	index   map[string]int // of each key in changes
	bytes   int
	// reached says that the changes answer the question. ended is also set if no further entry can do so.
	reached, ended bool
	// before is the number of the change log's first entry that sum did not include at the start.
	before uint64
}

// startUndoing begins at a leaf's present sum. Its stripe is locked.
func startUndoing(l *leaf, sums []uint64) *undoing {
	reached := l.known && slices.Contains(sums, l.sum)
	return &undoing{sums: sums, sum: l.sum, reached: reached, ended: reached || !l.known}
}

// undo takes back a write or purge that left the key with the term after. It does not keep the key.
func (u *undoing) undo(c message.Change, after uint64) {
	switch i, again := u.index[string(c.Key)]; {
	case !again:
		if u.index == nil {
			u.index = map[string]int{}
		}
		c.Key = bytes.Clone(c.Key)
		u.index[string(c.Key)], u.changes = len(u.changes), append(u.changes, c)
		u.bytes += len(c.Key) + changeOverhead
	case u.changes[i].Term == after:
		u.changes[i].Term, u.changes[i].Holds = c.Term, c.Holds
	default: // two commits of the key finished out of order
		u.ended = true
		return
	}
	u.sum += c.Term - after
	u.reached = slices.Contains(u.sums, u.sum)
	u.ended = u.reached
}

// fromIndex answers a question from the change index in memory.
func (r *Replica) fromIndex(p ring.Partition, q message.Question) *undoing {
	st := &r.stripes[q.Leaf]
	st.mu.Lock()
	defer st.mu.Unlock()
	u := startUndoing(&r.leaves(p)[q.Leaf], q.Sums)
	if !u.ended {
		r.history.undo(p, q.Leaf, func(e logged) bool {
			u.undo(e.Change, e.after)
			return !u.ended
		})
	}
	return u
}

// fromLog answers the first questions from the change log: at least one, and as many as fit into recallBytes. It reads
// the disk. If the rest would take so many readings that a scan is cheaper, it gives up on all of them.
func (r *Replica) fromLog(p ring.Partition, questions []message.Question) (answers []*undoing) {
	var open [message.Leaves]*undoing
	left, size := 0, 0
	for _, q := range questions {
		if open[q.Leaf] != nil { // a leaf that is asked for twice waits for another reading
			break
		}
		st := &r.stripes[q.Leaf]
		st.mu.Lock()
		u := startUndoing(&r.leaves(p)[q.Leaf], q.Sums)
		u.before = r.opts.Changes.Count(p)
		st.mu.Unlock()
		open[q.Leaf], answers = u, append(answers, u)
		if !u.ended {
			left++
		}
	}
	asked, read := len(answers), 0
	r.opts.Changes.Undo(p, func(number uint64, e changelog.Entry) bool {
		read += e.Size()
		u := open[e.Leaf]
		if u == nil || u.ended || number >= u.before {
			return left > 0
		}
		size -= u.bytes
		u.undo(message.Change{Key: e.Key, Term: e.Before, Holds: e.Holds}, e.After)
		size += u.bytes
		if u.ended {
			left--
		}
		for size > recallBytes && len(answers) > 1 { // the last question is left to the next request
			last := len(answers) - 1
			if !answers[last].ended {
				left--
			}
			size -= answers[last].bytes
			open[questions[last].Leaf], answers[last], answers = nil, nil, answers[:last]
		}
		return left > 0 && size <= recallBytes
	})
	// A snapshot that scans a partition also downloads it.
	readings := asked / len(answers)
	if readings > cheapReadings && int64(readings)*int64(read) > 2*r.held.parts[p].bytes.Load() {
		return slices.Repeat([]*undoing{{}}, asked)
	}
	return answers
}

// logChange adds a durable write to the change log. The key's stripe is locked.
func (r *Replica) logChange(c *commit) {
	if r.opts.Changes != nil {
		r.opts.Changes.Add(c.p, changelog.Entry{
			Key: c.key, Leaf: uint8(message.Leaf(c.hash)), Before: c.term, After: c.term + c.change, Holds: c.before,
		})
	}
}
