package repair

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/flight"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// maxListed bounds the answers that are held at a time, in bytes.
const maxListed = 2 << 20

// changes returns the changes of each leaf that the replica's index can answer for. A failure only makes it return
// fewer leaves. Once the answers reach maxListed, it returns the questions that it has not asked.
func (f *fetcher) changes(
	ctx context.Context, questions []message.Question,
) (byLeaf map[int][]message.Change, unasked []message.Question) {
	byLeaf = map[int][]message.Change{}
	for listed := 0; len(questions) > 0 && ctx.Err() == nil; {
		if listed >= maxListed {
			return byLeaf, questions
		}
		var items []byte
		for _, q := range questions {
			items = message.AppendQuestion(items, q)
		}
		request := message.Request{
			Kind: message.History, Partition: f.Partition, Epoch: f.Epoch, Items: items, Trace: flight.Of(ctx),
		}
		field.UseChangeLog.Set(&request, true)
		reply := f.Ask(ctx, f.Node, request)
		if reply.Status != message.OK || len(reply.Items) == 0 {
			break
		}
		listed += len(reply.Items)
		for rest := reply.Items; len(rest) > 0 && len(questions) > 0; questions = questions[1:] {
			changes, known, next, ok := message.NextChanges(rest)
			if rest = next; !ok {
				return nil, nil
			}
			if known {
				byLeaf[questions[0].Leaf] = changes
			}
		}
	}
	return byLeaf, nil
}

// asked returns the questions before the unasked ones.
func asked(questions, unasked []message.Question) []message.Question {
	if len(unasked) == 0 {
		return questions
	}
	return questions[:slices.IndexFunc(questions, func(q message.Question) bool { return q.Leaf == unasked[0].Leaf })]
}

// fetcher reads the records of listed keys from a replica, a page at a time.
type fetcher struct {
	replicas.Source
	keys [][]byte // not yet read
	page []byte   // the records of the first keys
	// moved has, for each leaf with listed keys, the change of its sum by the records that were read.
	moved map[int]uint64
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
	questions := make([]message.Question, len(leaves))
	for i, leaf := range leaves {
		questions[i] = message.Question{Leaf: leaf, Sums: r.o.Local.EarlierSums(p, leaf)}
	}
	f, offers := fetcher{Source: r.source(id, p, c.Epoch)}, r.newOffers(ctx, p, c)
	for len(questions) > 0 && err == nil && !offers.failed() {
		byLeaf, unasked := f.changes(ctx, questions)
		for _, q := range asked(questions, unasked) {
			changes, known := byLeaf[q.Leaf]
			if !known {
				unknown = append(unknown, q.Leaf)
			}
			for _, change := range changes {
				f.keys = append(f.keys, change.Key)
			}
		}
		questions = unasked
		for len(f.keys) > 0 && err == nil && !offers.failed() {
			var key, enc []byte
			if key, enc, err = f.next(ctx); enc != nil {
				offers.add(key, enc)
			}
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
	source := r.source(r.o.Self, p, r.o.Configuration(p).Epoch)
	for len(since) > 0 && err == nil {
		f, previous := &fetcher{Source: source}, map[string]message.Change{}
		byLeaf, unasked := f.changes(ctx, since)
		for _, q := range asked(since, unasked) {
			changes, known := byLeaf[q.Leaf]
			if !known {
				unknown = append(unknown, q.Leaf)
			}
			f.list(q.Leaf, changes, previous)
		}
		_, err = mergeFetched(ctx, []*fetcher{f}, since, previous, yield, pause)
		since = unasked
	}
	return unknown, err
}

// list adds the keys of a leaf's changes to those that f reads, and the changes to all.
func (f *fetcher) list(leaf int, changes []message.Change, all map[string]message.Change) {
	if len(changes) == 0 {
		return
	}
	if f.moved == nil {
		f.moved = map[int]uint64{}
	}
	f.moved[leaf] = 0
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
	for len(since) > 0 && err == nil {
		var n int
		var more []int
		n, more, err = m.someChanges(ctx, p, since, yield, pause)
		since, unknown = since[n:], append(unknown, more...)
	}
	return unknown, err
}

// someChanges is Changes for the first n questions: as many as maxListed allows.
func (m *Merger) someChanges(
	ctx context.Context, p ring.Partition, since []message.Question,
	yield func(c message.Change, enc []byte) error, pause func() error,
) (n int, unknown []int, err error) {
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
		questions := slices.DeleteFunc(slices.Clone(since), func(q message.Question) bool {
			return explained[state{q.Leaf, replica.sums[q.Leaf]}]
		})
		answers[i], questions = fetchers[i].changes(ctx, questions)
		since = asked(since, questions)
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
			f.list(q.Leaf, answers[i][q.Leaf], previous)
		}
	}
	failed, err := mergeFetched(ctx, fetchers, since, previous, yield, pause)
	if failed != "" {
		m.r.unreadable.Store(p, failed)
	}
	return len(since), unknown, err
}

// mergeFetched yields each changed key with the highest state among the replicas that list it. The others still
// hold the earlier state. If a replica cannot be read, it is returned with the error.
func mergeFetched(
	ctx context.Context, fetchers []*fetcher, since []message.Question, previous map[string]message.Change,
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
			f.noteFetched(previous[key], enc)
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
	for _, f := range fetchers {
		if err := f.prove(ctx, since); err != nil {
			return f.Node, err
		}
	}
	return "", nil
}
