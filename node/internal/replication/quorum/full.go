package quorum

import (
	"slices"
	"time"

	"kai/node/internal/wire/message"
	"kai/node/record"
)

// A write that full disks refuse stays on the replicas with room, and no round can settle its key until a write quorum
// has room again. This file lets moves and reads go on meanwhile.

// selfInNext returns this node if it is a member after the move under way, and the empty set otherwise.
func (g *Group) selfInNext() mask {
	if g.self < 0 {
		return 0
	}
	return 1 << g.self & g.new
}

// replacedCopy reports whether this node, one of the next members, has accepted a proposal that a full disk refused.
// Its state then obeys its promises, unlike the copy that it had pulled. That is all that a move needs: see invariant 4
// in placement's DESIGN.md. The round is closed.
func (r *round) replacedCopy() bool { return r.full != 0 && r.ok&r.g.selfInNext() != 0 }

// finishRenewals ends the renewals of a batch whose proposal has replaced the local copy. Other mutations remain,
// because the proposal is not chosen.
func finishRenewals(batch []*mutation) {
	for i, m := range batch {
		if m != nil && m.rewrite {
			batch[i] = nil
			m.decide(record.Result{Status: record.Found})
		}
	}
}

// readAround looks for a read and write quorum that agrees on a key without the members that hold newer states. Such a
// quorum decides a get, as it would have if it had been asked first: its state is chosen, and no later one is yet.
func (s *Session) readAround(
	op *record.Op, hash uint64, deadline time.Time, t trace,
) (res record.Result, ok bool) {
	c := s.c
	p, g := c.group(hash)
	for ahead := mask(0); !ok && bothQuorums(g, g.all()&^ahead) && time.Now().Before(deadline); {
		timeout, now := min(time.Until(deadline), c.opts.Timeout/4), c.now()
		req := message.Request{Kind: message.Read, Era: c.Era(), Hash: hash, Key: op.Key}
		r := c.newRound(p, g, &req, bothQuorums, timeout, t)
		r.ignored = ahead
		r.send(&req, nil)
		r.await(r.began + timeout)
		r.close()
		s.traceRound(r)
		switch {
		case !r.won():
			ahead = g.all()
		case bothQuorums(g, r.atMax):
			res, ok = c.result(op, slices.Clone(r.state), now, req.Era), true
		default:
			ahead |= r.atMax
		}
		r.release()
	}
	return res, ok
}
