package quorum

import (
	"slices"
	"sync"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
	"kai/node/record"
)

const (
	// turnShare is the part of the request timeout for which a group waits for a gate, or in a line that does not move.
	turnShare = 4
	// minTurn is the shortest group that takes turns.
	minTurn = 16
	// keysPerPlace is how many shared keys make it worth waiting for one more group.
	keysPerPlace = 4
)

// turns lets the ordered groups of one node that share keys run one after the other, so that they do not spoil each
// other's holds. A group waits only for earlier ones, and holds nothing meanwhile.
type turns struct {
	mu   sync.Mutex
	last map[uint64]*turn // by hash: the latest group with that key
}

// turn is the place of one group.
type turn struct {
	hashes   []uint64      // none if it takes no part in turns
	over     chan struct{} // closed once rivalled is final
	began    time.Duration // when it last stopped waiting, by clock.Now
	gate     *gate         // or nil
	wary     bool          // it has asked for a gate
	rivalled bool          // its session has met a rival of late
	// Guarded by turns.mu:
	behind *turn // the last of the longest line that it waits for
	left   bool
}

// line returns how many groups must run until t is over.
func (t *turn) line() (n int) {
	for ; t != nil && !t.left; t = t.behind {
		n++
	}
	return n
}

// join gives t a place for ops, and returns the turns that precede it.
//
// Turns cost time for each group, and single writes for each key, because those of one key share their rounds. A group
// therefore does not join a line that is long for the keys that it shares.
func (ts *turns) join(t *turn, ops []record.Op) (earlier []*turn) {
	t.hashes, t.over = make([]uint64, len(ops)), make(chan struct{})
	for i := range ops {
		t.hashes[i] = ring.Hash(ops[i].Key)
	}
	slices.Sort(t.hashes)
	t.hashes = slices.Compact(t.hashes)
	ts.mu.Lock()
	defer ts.mu.Unlock()
	shared, longest := 0, 0
	for _, hash := range t.hashes {
		other := ts.last[hash]
		if other == nil {
			continue
		}
		shared++
		if !slices.Contains(earlier, other) {
			earlier = append(earlier, other)
			if n := other.line(); n > longest {
				longest, t.behind = n, other
			}
		}
	}
	if shared < keysPerPlace {
		t.behind, earlier = nil, nil
	} else if longest*keysPerPlace > shared {
		t.hashes, t.behind = nil, nil
		return nil
	}
	if ts.last == nil {
		ts.last = map[uint64]*turn{}
	}
	for _, hash := range t.hashes {
		ts.last[hash] = t
	}
	return earlier
}

// leave ends t.
func (ts *turns) leave(t *turn) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for _, hash := range t.hashes {
		if ts.last[hash] == t {
			delete(ts.last, hash)
		}
	}
	t.left, t.behind = true, nil
	close(t.over)
}

// await reports whether all of earlier, which precede t, are over in time: within a timeout, if the line keeps moving.
func (ts *turns) await(t *turn, earlier []*turn, timeout time.Duration) bool {
	line := func() int {
		ts.mu.Lock()
		defer ts.mu.Unlock()
		return t.line()
	}
	ticker := time.NewTicker(timeout / turnShare)
	defer ticker.Stop()
	for before, ticks := line(), 0; len(earlier) > 0; {
		select {
		case <-earlier[0].over:
			earlier = earlier[1:]
		case <-ticker.C:
			now := line()
			if ticks++; now == before || ticks == turnShare {
				return false
			}
			before = now
		}
	}
	return true
}

// beginTurn waits for the node's earlier groups with the keys of ops, and for rivals on other nodes.
func (s *Session) beginTurn(ops []record.Op) *turn {
	c, t := s.c, &turn{began: s.ended}
	if len(ops) < minTurn || !c.mayHold() {
		return t
	}
	if earlier := c.turns.join(t, ops[:min(len(ops), maxOrdered)]); len(earlier) > 0 {
		over := c.turns.await(t, earlier, c.opts.Timeout)
		if over && slices.ContainsFunc(earlier, func(e *turn) bool { return e.rivalled }) {
			s.ordering.wary = max(s.ordering.wary, 1)
		}
		t.began = clock.Now()
	}
	s.enterGate(t)
	return t
}

// endTurn lets the next groups with t's keys begin, here and on other nodes.
func (s *Session) endTurn(t *turn) {
	s.ordering.took, t.rivalled = s.ended-t.began, s.ordering.wary > 0
	if s.c.releaseGate(t.gate); len(t.hashes) > 0 {
		s.c.turns.leave(t)
	}
}
