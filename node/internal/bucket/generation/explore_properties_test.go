package generation_test

// This file checks the three properties that explore_test.go states.

import (
	"errors"
	"fmt"
)

// check returns an error if a world violates one of the first two properties.
func (x *explorer) check(w *world) error {
	var server *actor
	for i := range x.cast {
		a := x.actors.at(w.actors[i].actor)
		if !a.serves() || a.excused {
			continue
		}
		if server != nil {
			return fmt.Errorf("two generations serve: %s and %s", server.cluster.id, a.cluster.id)
		}
		server = a
	}
	switch {
	case server != nil && x.contents[w.bucket].sealed(server.cluster.generation):
		return fmt.Errorf("two generations may serve: %s serves although it is sealed", server.cluster.id)
	case server != nil && server.data != w.acknowledged:
		return fmt.Errorf("writes are lost: %s serves version %d, not %d",
			server.cluster.id, server.data, w.acknowledged)
	case w.falseReport:
		return errors.New("a reported hibernation was already void")
	case w.reported.generation == 0:
		return nil
	}
	switch a := x.resumeAlone(w.bucket); {
	case !a.serves():
		return errors.New("a reported hibernation cannot be resumed by an empty node")
	case versionIn(a.cluster.snapshot) != w.acknowledged:
		return fmt.Errorf("a reported hibernation lacks writes: an empty node loads %s, not version %d",
			a.cluster.snapshot, w.acknowledged)
	}
	return nil
}

// resumeAlone returns what becomes of a new empty node if all other actors vanish.
func (x *explorer) resumeAlone(bucket id) *actor {
	if x.resumed[bucket] == nil {
		w := x.launch(world{bucket: bucket}, 0, actor{traits: traits{name: "new", role: majority}, clock: -1})
		x.resumed[bucket] = x.actors.at(x.alone(w, (*actor).serves).actors[0].actor)
	}
	return x.resumed[bucket]
}

// inService reports whether the cluster of the bucket's newest generation serves, and uses that bucket.
func (x *explorer) inService(w *world) bool {
	c := x.contents[w.bucket]
	for i := range x.cast {
		if a := x.actors.at(w.actors[i].actor); a.serves() && a.cluster.id == c.holder && (i > 0 || w.stray == 0) {
			return !c.sealed(c.newest)
		}
	}
	return false
}

// needsSeal reports whether the way on may take an operator or a recovery: a fault has destroyed the disk of the newest
// generation, for which no report of a hibernation stands.
func (x *explorer) needsSeal(w *world) bool {
	c := x.contents[w.bucket]
	return !c.sealed(c.newest) && w.reported.generation == 0 && x.isLost(*w, c.holder)
}

// checkWaysOn checks the third property, by searching backwards from the worlds that are in service.
func (x *explorer) checkWaysOn() {
	unaided := x.leadToService(x.edges)
	aided := unaided
	if len(x.seals) > 0 {
		aided = x.leadToService(append(x.edges, x.seals...))
	}
	for i := range x.worlds {
		if !aided[i] {
			x.fail(int32(i), errors.New("there is no way on"))
		} else if !unaided[i] && !x.needsSeal(&x.worlds[i]) {
			x.fail(int32(i), errors.New("there is no way on without an operator"))
		}
	}
}

func (x *explorer) leadToService(edges []edge) []bool {
	// The edges into each world form a linked list, in which the indexes count from 1.
	last, previous := make([]int32, len(x.worlds)), make([]int32, len(edges)+1)
	for i, e := range edges {
		previous[i+1], last[e.to] = last[e.to], int32(i+1)
	}
	leads := make([]bool, len(x.worlds))
	var queue []int32
	for i := range x.worlds {
		if leads[i] = x.inService(&x.worlds[i]); leads[i] {
			queue = append(queue, int32(i))
		}
	}
	for ; len(queue) > 0; queue = queue[1:] {
		for i := last[queue[0]]; i != 0; i = previous[i] {
			if from := edges[i-1].from; !leads[from] {
				leads[from], queue = true, append(queue, from)
			}
		}
	}
	return leads
}
