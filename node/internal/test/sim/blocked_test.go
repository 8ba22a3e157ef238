package sim

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/cluster/topology"
	"kai/node/internal/wire/message"
)

// No source sends the first partitions that move, which take every slot. The others must move all the same, and the
// blocked ones once their sources answer.
func playBlockedMoves(seed uint64) error {
	var mu sync.Mutex
	blocked, cured := map[ring.Partition]bool{}, false
	refuses := func(p ring.Partition) bool {
		mu.Lock()
		defer mu.Unlock()
		if len(blocked) < 2 {
			blocked[p] = true
		}
		return blocked[p] && !cured
	}
	r := newRollout(seed, 3, func(c *Config) {
		c.ReplaceAfter = time.Second
		tune := func(o *placement.Options) {
			// The simulated gossip often takes the new node for dead, which would undo its moves and free their slots.
			o.Gone = func(id ring.NodeID) bool { return id == nodeID(2) }
			peer := o.Peer
			o.Moves, o.Peer = 2, func(id ring.NodeID) placement.Replica { return refusingSource{peer(id), refuses} }
		}
		adjust(c, func(_ *incarnation, o *topology.Options) { o.Tune = tune })
	})
	defer r.end()
	r.crash(2)
	r.join(3)
	if !r.until(2*time.Minute, func() bool { return r.held(3) == r.Partitions-2 }) {
		return fmt.Errorf("%s: the new node holds %d partitions", movesBlocked, r.held(3))
	}
	mu.Lock()
	cured = true
	mu.Unlock()
	if err := r.ready(3, settleWithin); err != nil {
		return err
	}
	r.crash(0)
	return r.serves(3)
}

// refusingSource is a node that cannot send some of its partitions.
type refusingSource struct {
	placement.Replica
	refuses func(ring.Partition) bool
}

func (s refusingSource) Send(call *message.Call) {
	if call.Kind != message.Transfer || !s.refuses(call.Partition) {
		s.Replica.Send(call)
		return
	}
	call.Reply = message.Reply{Status: message.Corrupt}
	call.Completion.Done(call)
}

func blockedMoves() tales {
	return tales{"give up their slots": {playBlockedMoves, "placement.Yield", movesBlocked}}
}

func TestBlockedMoves(t *testing.T) { blockedMoves().check(t, checkCostly) }

func TestBlockedMoveMutants(t *testing.T) { blockedMoves().catchForced(t) }
