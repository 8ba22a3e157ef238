package sim

import (
	"github.com/anishathalye/porcupine"

	"kai/node/internal/replication/session"
	"kai/node/record"
)

// orderedKeys is the most keys that a Load with Ordered may have.
const orderedKeys = 4

// acrossKeys is the model in which all operations of a client take effect in its order, whatever their keys. An
// operation with an unknown outcome is outside that order.
var acrossKeys = porcupine.Model{
	Init: func() any { return keysState{} },
	Step: func(s, in, out any) (bool, any) {
		all, asked, answered := s.(keysState), in.(input), out.(output)
		k := asked.key[len(asked.key)-1] - '0'
		ok, now := step(all.keys[k], asked, answered)
		if all.keys[k] = now; asked.turn > 0 && asked.client < maxTurns && !answered.unknown {
			ok = ok && asked.turn > int(all.turns[asked.client])
			all.turns[asked.client] = uint16(asked.turn)
		}
		return ok, all
	},
	Equal:             model.Equal,
	DescribeOperation: model.DescribeOperation,
}

type keysState struct {
	keys  [orderedKeys]state
	turns [maxTurns]uint16
}

// writers is how many clients of a Load with Ordered send mutations. The others only read, and much more often, because
// they must look at two keys while one batch is under way.
const writers = 2

// chooseOrdered returns the next operations of a client of a Load with Ordered.
func (cl *client) chooseOrdered() (ins []input) {
	n := 1
	inOrder := cl.id < writers && cl.r.chance(60)
	if cl.inOrder.Store(inOrder); inOrder {
		n = session.MinOrdered + cl.r.intn(2)
	}
	for len(ins) < n {
		in := cl.choose()
		if in.ordered = true; cl.id >= writers {
			in.kind, in.token = record.Get, 0
		}
		if !inOrder || in.kind != record.Get {
			ins = append(ins, in)
		} else {
			cl.count--
		}
	}
	return ins
}
