package repair

import (
	"context"
	"fmt"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// termOf is what a record that was fetched adds to its leaf's sum. Nil stands for none.
func termOf(key, enc []byte) uint64 { return message.Term(ring.Hash(key), record.PeekBallot(enc)) }

// noteFetched follows the effect that the records which f has read have on the sums of their leaves.
func (f *fetcher) noteFetched(was message.Change, enc []byte) {
	f.moved[message.Leaf(ring.Hash(was.Key))] += termOf(was.Key, enc) - was.Term
}

// prove checks the records that f has read against the replica's sums. The list of keys comes from memory or a
// temporary file, but the records come from the store. One that the disk has lost would otherwise enter a snapshot as
// purged, or as unchanged. In doubt, the partition's tally decides.
func (f *fetcher) prove(ctx context.Context, since []message.Question) error {
	if f.matchesSums(ctx, since) {
		return nil
	}
	for pages := f.Pages(replicas.Leaves(nil)); pages.More(); { // a scan for no leaf reads no value
		if _, err := pages.Next(ctx); err != nil {
			return fmt.Errorf("cannot check the changed records of node %s: %w", f.Node, err)
		}
	}
	return nil
}

// matchesSums reports whether the records, in the place of their earlier states, give each leaf a sum that it has had,
// and whether the store has every change since then. Writes during the reading can also make it fail, but rarely do.
func (f *fetcher) matchesSums(ctx context.Context, since []message.Question) bool {
	var questions []message.Question
	for _, q := range since {
		moved, listed := f.moved[q.Leaf]
		if !listed {
			continue
		}
		now := message.Question{Leaf: q.Leaf}
		for _, sum := range q.Sums {
			now.Sums = append(now.Sums, sum+moved)
		}
		questions = append(questions, now)
	}
	byLeaf, _ := f.changes(ctx, questions)
	if len(byLeaf) < len(questions) {
		return false
	}
	later, previous := &fetcher{Source: f.Source}, map[string]message.Change{}
	for _, q := range questions {
		later.list(q.Leaf, byLeaf[q.Leaf], previous)
	}
	for len(later.keys) > 0 {
		key, enc, err := later.next(ctx)
		if err != nil || termOf(key, enc) == previous[string(key)].Term {
			return false
		}
	}
	return true
}
