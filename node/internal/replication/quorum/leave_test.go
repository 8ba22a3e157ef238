package quorum

import (
	"fmt"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// A partition moves from a, b, c to b, c, d while a, whom others take for its coordinator, has a mutation: a learns it from their refusals, and its client must
// not. Either all have heard of the end of the move before, or c and d do when a's proposal is at b.
func TestMutationWhileItsCoordinatorLeaves(t *testing.T) {
	joint := ring.Configuration{Epoch: 2, Members: ids[:3], Next: ids[1:4]}
	stable := ring.Configuration{Epoch: 3, Members: ids[1:4]}
	play := func(t *testing.T, at int, proposed bool) {
		r := newRig(t, 5, majority)
		follow := func(conf ring.Configuration, nodes ...int) {
			for _, i := range nodes {
				r.adopt(i, conf)
				r.route(i, conf)
			}
		}
		r.nodes[0].opts.Adopt = func(_ ring.Partition, c ring.Configuration) { follow(c, 0) }
		follow(joint, 0, 1, 2, 3, 4)
		r.want("set", r.do(0, set("1")), record.Stored, "")
		if proposed {
			for _, i := range []int{2, 3} {
				r.nodes[0].wires[i].setHook(func(call *message.Call) message.Status {
					if call.Kind == message.Accept && r.nodes[i].table.Configuration(0).Epoch == 2 {
						follow(stable, i)
					}
					return deliver
				})
			}
		} else {
			follow(stable, 1, 2, 3)
		}
		r.want("incr", r.do(at, incr()), record.Counted, "")
		follow(stable, 1)
		r.want("get", r.do(1, get()), record.Found, "2")
	}
	for _, at := range []int{0, 4} {
		for _, proposed := range []bool{false, true} {
			t.Run(fmt.Sprintf("at node %d, proposed %v", at, proposed), func(t *testing.T) {
				bubble(t, func(t *testing.T) { play(t, at, proposed) })
			})
		}
	}
}

// A node that has not heard that all members of a partition were replaced learns it from them, and its clients must not.
func TestMutationWhereNobodyIsLeft(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 3, ring.Quorum{N: 1, R: 1, W: 1})
		moved := ring.Configuration{Epoch: 3, Members: ids[1:2]}
		for _, i := range []int{0, 1} {
			r.adopt(i, moved)
			r.route(i, moved)
		}
		r.nodes[2].opts.Adopt = func(_ ring.Partition, c ring.Configuration) {
			time.AfterFunc(timeout/20, func() { r.route(2, c) }) // once it is on the disk
		}
		r.want("set", r.do(2, set("1")), record.Stored, "")
		r.want("get", r.do(1, get()), record.Found, "1")
	})
}
