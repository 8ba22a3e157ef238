package generation_test

// This file turns each call of the product into a deterministic automaton. Its points are found on demand, by running
// the call from its start against the replies so far. It must be used in a synctest bubble.

import (
	"context"
	"fmt"
	"slices"
	"testing/synctest"
	"time"

	"gocloud.dev/blob"

	"kai/backup"
	"kai/node/internal/bucket/generation"
)

// id is an index into a table. 0 means none.
type id int32

// table numbers distinct values, so that a state of the search is small and has no pointers.
type table[T comparable] struct {
	ids    map[T]id
	values []*T
}

func newTable[T comparable]() table[T] { return table[T]{map[T]id{}, []*T{nil}} }

func (t *table[T]) add(v T) id {
	i := t.ids[v]
	if i == 0 {
		stored := v
		i = id(len(t.values))
		t.ids[v], t.values = i, append(t.values, &stored)
	}
	return i
}

func (t *table[T]) at(i id) *T { return t.values[i] }

type exchange struct{ request, reply id }

// point is a moment at which all goroutines of a call wait for the bucket, or at which the call has returned.
type point struct {
	call    call
	history []exchange // one of the orders that lead here
	pending []id       // empty once the call has returned
	memory  memory
	result  result
	next    map[exchange]id
}

func (p *point) sameAs(o *point) bool {
	return slices.Equal(p.pending, o.pending) && p.memory == o.memory && p.result == o.result
}

// pointKey identifies a point by its call and the set of exchanges. A point of return is identified by its outcome.
type pointKey struct {
	call      call
	exchanges string
	memory    memory
	result    result
}

// automata holds the points of all calls.
type automata struct {
	requests table[request]
	replies  table[reply]
	// These are the replies that faults cause.
	noReply, conflict, denied id

	states knownStates
	points []*point
	byKey  map[pointKey]id
	// retried holds the transient failures after which the product has sent the same request again.
	retried map[exchange]bool
	// checkOrders makes follow run each new order of known replies, instead of assuming that it has the same effect.
	checkOrders bool
	runs        int
}

func newAutomata() *automata {
	a := &automata{
		requests: newTable[request](), replies: newTable[reply](), states: knownStates{},
		points: []*point{nil}, byKey: map[pointKey]id{}, retried: map[exchange]bool{},
	}
	failure := func(err error) id { return a.replies.add(reply{err: err}) }
	a.noReply, a.conflict, a.denied = failure(errNoReply), failure(errConflict), failure(errDenied)
	return a
}

// begin returns the first point of a call.
func (a *automata) begin(c call) id {
	key := pointKey{call: c}
	if a.byKey[key] == 0 {
		a.byKey[key] = a.add(a.run(c, nil))
	}
	return a.byKey[key]
}

// follow returns the point that a reply leads to.
func (a *automata) follow(from id, e exchange) id {
	p := a.points[from]
	to := p.next[e]
	if to == 0 {
		to = a.discover(from, e)
		p.next[e] = to
	}
	return to
}

// discover merges points in two cases. The order of the replies to parallel requests does not matter. And a request
// that is retried leaves the call where it was: only its count of attempts differs, and errDenied stands for the last.
func (a *automata) discover(from id, e exchange) id {
	if a.retried[e] {
		return from
	}
	p := a.points[from]
	history := append(slices.Clone(p.history), e)
	key := pointKey{call: p.call, exchanges: asSet(history)}
	known := a.byKey[key]
	if known != 0 && !a.checkOrders {
		return known
	}
	next := a.run(p.call, history)
	switch {
	case known != 0 && !next.sameAs(a.points[known]):
		panic(fmt.Sprintf("%s depends on the order of its replies, which the automata ignore", p.call.method))
	case known != 0:
		return known
	case a.replies.at(e.reply).transient() && next.sameAs(p):
		a.retried[e] = true
		return from
	}
	a.byKey[key] = a.add(next)
	return a.byKey[key]
}

func asSet(history []exchange) string {
	all := make([]int64, len(history))
	for i, e := range history {
		all[i] = int64(e.request)<<32 | int64(e.reply)
	}
	slices.Sort(all)
	return fmt.Sprint(all)
}

// add stores a point. It forgets the history of a call that has returned.
func (a *automata) add(p *point) id {
	i := id(len(a.points))
	if len(p.pending) == 0 {
		key := pointKey{exchanges: "returned", memory: p.memory, result: p.result}
		if known := a.byKey[key]; known != 0 {
			return known
		}
		a.byKey[key] = i
	}
	a.points = append(a.points, p)
	return i
}

// run makes the call in the product, gives it the replies, and returns the point that it has reached.
func (a *automata) run(c call, history []exchange) *point {
	a.runs++
	held, meta := newHeldBucket(), &metaStore{value: c.memory.stored}
	m, err := generation.LoadMemory(meta, func() (uint32, bool) { return c.suspended, true })
	if err != nil {
		panic(err)
	}
	b := &backup.Bucket{Bucket: blob.NewBucket(held), Clock: c.clock}
	if c.memory.verified {
		m.Registered(b)
	}

	ctx, cancel := context.WithCancel(context.Background())
	returned := make(chan result, 1)
	go func() {
		defer close(returned)
		returned <- c.run(ctx, b, m, a.states)
	}()
	defer func() { cancel(); <-returned }()
	synctest.Wait()
	for _, e := range history {
		with := *a.replies.at(e.reply)
		if !held.answer(*a.requests.at(e.request), with) {
			panic(fmt.Sprintf("%s is not deterministic: it has not repeated a request", c.method))
		}
		if with.transient() {
			time.Sleep(250 * time.Millisecond) // longer than the first backoff, and far shorter than a timeout
		}
		synctest.Wait()
	}

	p := &point{call: c, history: history, memory: memory{meta.load(), m.Verified()}, next: map[exchange]id{}}
	for _, r := range held.pending() {
		p.pending = append(p.pending, a.requests.add(r))
	}
	if len(p.pending) == 0 {
		if len(returned) == 0 {
			panic(fmt.Sprintf("%s waits for something other than the bucket", c.method))
		}
		p.result = <-returned
	}
	return p
}
