package generation_test

// This file searches the worlds of a scenario.

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// maxWorlds bounds the memory of a search whose states a change of the product has made infinite.
const maxWorlds = 12_000_000

// explorer is one search.
type explorer struct {
	*buckets
	scenario
	actors table[actor]

	worlds  []world
	indexes map[world]int32
	parents []int32
	// edges are the moves that a way on may use. Those of an operator or a recovery that write a seal are in seals.
	edges, seals []edge
	// resumed caches resumeAlone.
	resumed map[id]*actor
	failure error
}

type edge struct{ from, to int32 }

// explore visits every world that a scenario reaches. It returns their number, and the first violation with the moves
// that lead to it.
func explore(b *buckets, s scenario) (worlds int, err error) {
	x := &explorer{
		buckets: b, scenario: s, actors: newTable[actor](), indexes: map[world]int32{}, resumed: map[id]*actor{},
	}
	x.add(x.first(), -1)
	// A world is expanded once, in the round of the fewest faults that reach it.
	for round, begin := 0, 0; begin < len(x.worlds) && x.failure == nil; round++ {
		end := begin
		for ; end < len(x.worlds) && x.failure == nil; end++ {
			x.expand(int32(end))
		}
		for i := begin; i < end && round < s.maxFaults && x.failure == nil; i++ {
			x.faults(x.worlds[i], func(next world, _ move) { x.add(next, int32(i)) })
		}
		begin = end
	}
	if x.failure == nil {
		x.checkWaysOn()
	}
	return len(x.worlds), cmp.Or(x.failure, x.checkCoverage())
}

// first returns the world in which the scenario begins. The product writes its bucket too.
func (x *explorer) first() world {
	w := world{bucket: x.with(map[string]string{})}
	if x.from == hibernatedBucket {
		w = x.launch(w, 0, actor{traits: traits{name: "old", role: majority, stops: 1}})
		w = x.alone(w, func(a *actor) bool { return a.step == polling })
	}
	for i, t := range x.cast {
		a := actor{traits: t, clock: clock(i)}
		if t.role == minority {
			a.cluster, a.registered = x.actors.at(w.actors[0].actor).cluster, true
		}
		if w = x.launch(w, i, a); i == 0 && x.from == servingCluster {
			w = x.alone(w, (*actor).serves)
		}
	}
	return w
}

func (x *explorer) launch(w world, index int, a actor) world {
	w.actors[index] = place{actor: x.actors.add(a)}
	x.turn(w, index, func(next world) { w = next }).start()
	return w
}

// alone runs the first actor until it is done, or has evidently got stuck.
func (x *explorer) alone(w world, done func(*actor) bool) world {
	for moves := 0; moves < 1000 && !done(x.actors.at(w.actors[0].actor)); moves++ {
		x.movesOf(w, 0, func(next world, _ move) { w = next })
	}
	return w
}

// checkCoverage returns an error if no actor has reached a step that the scenario exists for.
func (x *explorer) checkCoverage() error {
	for _, s := range x.reaches {
		if !slices.ContainsFunc(x.actors.values[1:], func(a *actor) bool { return a.step == s }) {
			return fmt.Errorf("no actor reaches the step %q", s)
		}
	}
	return nil
}

func (x *explorer) expand(from int32) {
	w := x.worlds[from]
	x.moves(w, func(next world, m move) {
		e := edge{from, x.add(next, from)}
		switch {
		case m.kind == arrives || m.kind == adopts && !w.moving: // nothing may depend on these
		case next.bucket != w.bucket && x.actors.at(w.actors[m.index].actor).step == sealing:
			x.seals = append(x.seals, e)
		default:
			x.edges = append(x.edges, e)
		}
	})
}

// canonical returns the world that stands for w in the search.
func (x *explorer) canonical(w world) world {
	w = x.settle(w)
	c := x.contents[w.bucket]
	if w.reported.generation != 0 && (c.woken[w.reported] || c.newest > w.reported.generation) {
		w.reported = hibernationID{}
	}
	return w
}

func (x *explorer) add(w world, parent int32) int32 {
	w = x.canonical(w)
	i, known := x.indexes[w]
	if known {
		return i
	}
	i = int32(len(x.worlds))
	x.indexes[w], x.worlds, x.parents = i, append(x.worlds, w), append(x.parents, parent)
	if err := x.check(&w); err != nil {
		x.fail(i, err)
	} else if i == maxWorlds {
		x.fail(i, errors.New("the search does not end"))
	}
	return i
}

// fail keeps the first violation, with the moves that lead to it.
func (x *explorer) fail(at int32, err error) {
	if x.failure != nil {
		return
	}
	var lines []string
	for ; x.parents[at] >= 0; at = x.parents[at] {
		lines = append(lines, x.describe(x.worlds[x.parents[at]], x.worlds[at]))
	}
	slices.Reverse(lines)
	x.failure = fmt.Errorf("%w, after:\n%s", err, strings.Join(lines, "\n"))
}

// describe finds the move between two worlds again.
func (x *explorer) describe(from, to world) (line string) {
	visit := func(next world, m move) {
		if x.canonical(next) != to || line != "" {
			return
		}
		a := x.actors.at(from.actors[m.index].actor)
		line = fmt.Sprintf("%s, %s: %s", a.name, a.step, m.kind)
		if m.kind == arrives {
			line = string(m.kind)
		}
		if m.request != 0 {
			r := x.requests.at(m.request)
			line += fmt.Sprintf(" %s %s", r.verb, r.key)
			if got := x.replies.at(x.apply(*x.bucketOf(&from, m.index), m.request).reply); got.err != nil {
				line += fmt.Sprintf(" (%v)", got.err)
			}
		}
	}
	x.moves(from, visit)
	x.faults(from, visit)
	return line
}
