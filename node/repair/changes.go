package repair

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"kai/node/flight"
	"kai/node/internal/contract/replicas"
	"kai/node/message"
	"kai/node/record"
	"kai/node/ring"
)

// changes returns the changes of each leaf that the replica's index can answer for. A failure, such as that of a
// peer of an earlier release, only makes it return fewer leaves.
func (f *fetcher) changes(ctx context.Context, questions []message.Question) map[int][]message.Change {
	byLeaf := map[int][]message.Change{}
	for len(questions) > 0 && ctx.Err() == nil {
		var items []byte
		for _, q := range questions {
			items = message.AppendQuestion(items, q)
		}
		reply := f.Ask(ctx, f.Node, message.Request{
			Kind: message.History, Partition: f.Partition, Epoch: f.Epoch, Items: items, Trace: flight.Of(ctx),
		})
		if reply.Status != message.OK || len(reply.Items) == 0 {
			break
		}
		for rest := reply.Items; len(rest) > 0 && len(questions) > 0; questions = questions[1:] {
			changes, known, next, ok := message.NextChanges(rest)
			if rest = next; !ok {
				return nil
			}
			if known {
				byLeaf[questions[0].Leaf] = changes
			}
		}
	}
	return byLeaf
}

// fetcher reads the records of listed keys from a replica, a page at a time.
type fetcher struct {
	replicas.Source
	keys [][]byte // not yet read
	page []byte   // the records of the first keys
}

// next returns the first key and its record, which is nil if the key is absent. The record stays valid.
func (f *fetcher) next(ctx context.Context) (key, enc []byte, err error) {
	if len(f.page) == 0 {
		if err := ctx.Err(); err != nil {
			return nil, nil, err
		}
		var items []byte
		for i, room := 0, true; room && i < len(f.keys); i++ {
			items, room = message.AppendKey(items, f.keys[i])
		}
		reply := f.Ask(ctx, f.Node, message.Request{
			Kind: message.Fetch, Bulk: true, Partition: f.Partition, Epoch: f.Epoch, Items: items, Trace: flight.Of(ctx),
		})
		if reply.Status != message.OK {
			return nil, nil, fmt.Errorf("cannot read records of node %s: %s", f.Node, reply.Status)
		}
		f.page = reply.Items
	}
	var ok bool
	key, f.keys = f.keys[0], f.keys[1:]
	if enc, f.page, ok = message.NextFetched(f.page, key); !ok {
		return nil, nil, fmt.Errorf("cannot read records of node %s: %w", f.Node, record.ErrCorrupt)
	}
	return key, enc, nil
}

// takeChanges takes over what a peer has written since the last state of each leaf that both replicas have had. It
// returns the leaves for which they remember no such state. Its error is errOpen if some records are undecided.
func (r *Repairer) takeChanges(
	ctx context.Context, p ring.Partition, c ring.Configuration, id ring.NodeID, leaves []int,
) (unknown []int, err error) {
	if !r.hasHistory {
		return leaves, nil
	}
	questions := make([]message.Question, len(leaves))
	for i, leaf := range leaves {
		questions[i] = message.Question{Leaf: leaf, Sums: r.local.EarlierSums(p, leaf)}
	}
	f := fetcher{Source: r.source(id, p, c.Epoch)}
	byLeaf := f.changes(ctx, questions)
	for _, leaf := range leaves {
		changes, known := byLeaf[leaf]
		if !known {
			unknown = append(unknown, leaf)
		}
		for _, change := range changes {
			f.keys = append(f.keys, change.Key)
		}
	}
	offers := r.newOffers(ctx, p, c)
	for len(f.keys) > 0 && err == nil && !offers.failed() {
		var key, enc []byte
		if key, enc, err = f.next(ctx); enc != nil {
			offers.add(key, enc)
		}
	}
	open, failed := offers.wait()
	if err = errors.Join(err, failed); err == nil && open {
		err = errOpen
	}
	return unknown, err
}

// OwnChanges calls yield with each key that has changed in this node's replica since its leaf had the sum in a
// question, and with its record, or nil if it was purged. It returns the leaves that only a scan can answer for.
// The rules for yield and pause are those of Own.
func (r *Repairer) OwnChanges(
	ctx context.Context, p ring.Partition, since []message.Question,
	yield func(c message.Change, enc []byte) error, pause func() error,
) (unknown []int, err error) {
	f := &fetcher{Source: r.source(r.o.Self, p, r.o.Configuration(p).Epoch)}
	byLeaf, previous := f.changes(ctx, since), map[string]message.Change{}
	for _, q := range since {
		changes, known := byLeaf[q.Leaf]
		if !known {
			unknown = append(unknown, q.Leaf)
		}
		f.list(changes, previous)
	}
	_, err = mergeFetched(ctx, []*fetcher{f}, previous, yield, pause)
	return unknown, err
}

// list adds the keys of changes to those that f reads, and the changes to all.
func (f *fetcher) list(changes []message.Change, all map[string]message.Change) {
	for _, c := range changes {
		f.keys, all[string(c.Key)] = append(f.keys, c.Key), c
	}
}

// Changes is OwnChanges for the merged replicas. Each question has one sum. A leaf is known if each state of it that
// Sums found is either the one in the question, or that of a replica whose index reaches back to it.
func (m *Merger) Changes(
	ctx context.Context, p ring.Partition, since []message.Question,
	yield func(c message.Change, enc []byte) error, pause func() error,
) (unknown []int, err error) {
	if err := m.summed(ctx, p); err != nil {
		return nil, err
	}
	type state struct {
		leaf int
		sum  uint64
	}
	explained := map[state]bool{}
	for _, q := range since {
		explained[state{q.Leaf, q.Sums[0]}] = true
	}
	fetchers, answers := make([]*fetcher, len(m.replicas)), make([]map[int][]message.Change, len(m.replicas))
	for i, replica := range m.replicas {
		fetchers[i] = &fetcher{Source: m.r.source(replica.id, p, m.epoch)}
		answers[i] = fetchers[i].changes(ctx, slices.DeleteFunc(slices.Clone(since), func(q message.Question) bool {
			return explained[state{q.Leaf, replica.sums[q.Leaf]}]
		}))
		for leaf := range answers[i] {
			explained[state{leaf, replica.sums[leaf]}] = true
		}
	}
	previous := map[string]message.Change{}
	for _, q := range since {
		unexplained := func(r replicaSums) bool { return !explained[state{q.Leaf, r.sums[q.Leaf]}] }
		if slices.ContainsFunc(m.replicas, unexplained) {
			unknown = append(unknown, q.Leaf)
			continue
		}
		for i, f := range fetchers {
			f.list(answers[i][q.Leaf], previous)
		}
	}
	failed, err := mergeFetched(ctx, fetchers, previous, yield, pause)
	if failed != "" {
		m.r.unreadable.Store(p, failed)
	}
	return unknown, err
}

// mergeFetched yields each changed key with the highest state among the replicas that list it. The others still
// hold the earlier state. If a replica cannot be read, it is returned with the error.
func mergeFetched(
	ctx context.Context, fetchers []*fetcher, previous map[string]message.Change,
	yield func(c message.Change, enc []byte) error, pause func() error,
) (failed ring.NodeID, err error) {
	for _, f := range fetchers {
		slices.SortFunc(f.keys, bytes.Compare)
	}
	size := 0
	for _, key := range slices.Sorted(maps.Keys(previous)) {
		var newest []byte
		for _, f := range fetchers {
			if len(f.keys) == 0 || string(f.keys[0]) != key {
				continue
			}
			_, enc, err := f.next(ctx)
			if err != nil {
				return f.Node, err
			}
			if enc != nil && (newest == nil || record.PeekBallot(newest).Less(record.PeekBallot(enc))) {
				newest = enc
			}
		}
		if err := yield(previous[key], newest); err != nil {
			return "", err
		}
		if size += len(key) + len(newest); size >= ownPage {
			if size, err = 0, pause(); err != nil {
				return "", err
			}
		}
	}
	return "", nil
}
