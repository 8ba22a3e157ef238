package quorum

import (
	"context"
	"fmt"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// Decide makes value the value of key, unless it has one, and returns the value that it has then: one
// decision among all who call it with that key, as long as nobody writes or deletes it in another way.
// It blocks up to twice the request timeout. An error means that nothing is known: ask again.
func (c *Coordinator) Decide(ctx context.Context, key, value []byte) (chosen []byte, err error) {
	s := c.Session()
	defer s.Close()
	var res [1]record.Result
	s.Execute([]record.Op{{Kind: record.Add, Key: key, Value: value}}, res[:])
	if res[0].Status == record.Stored {
		return value, nil
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	s.Execute([]record.Op{{Kind: record.Get, Key: key}}, res[:])
	if res[0].Status != record.Found {
		return nil, fmt.Errorf("quorum: no decision yet: %s", res[0].Detail)
	}
	return append([]byte(nil), res[0].Value...), nil
}

// Rewrite has the state of key accepted anew by a write quorum, at a ballot of today, if this node is a replica of it. It blocks up to the
// request timeout.
func (c *Coordinator) Rewrite(key []byte) { c.Renew(key) }

// Renew is Rewrite, and reports whether that is certain. If this node is a next member in a move and a full disk
// refuses the state, it suffices that this node has accepted it.
func (c *Coordinator) Renew(key []byte) bool { return c.renew(key, "", c.opts.Timeout) }

// renew is Renew by a round in which witness takes part, unless that is empty.
func (c *Coordinator) renew(key []byte, witness ring.NodeID, timeout time.Duration) bool {
	hash := ring.Hash(key)
	p, g := c.group(hash)
	if g == nil || g.self < 0 {
		return false
	}
	w := make(rewritten, 1)
	c.submit(p, &mutation{
		op: record.Op{Kind: record.Get, Key: append([]byte(nil), key...)}, hash: hash,
		deadline: time.Now().Add(timeout), done: w, rewrite: true, witness: witness,
	}, false, nil)
	return <-w
}

type rewritten chan bool

func (w rewritten) mutated(m *mutation) {
	w <- m.res.Status == record.Found || m.res.Status == record.NotFound
}

// Chosen returns the encoded state of key that a write quorum holds, which is certainly chosen. If there
// is none, the state is first written anew, if this node is a replica of it, and it looks once more. (A quorum read need
// not meet what only one replica has accepted: those of the others that agree may answer it, every time.) It blocks up to
// three times the request timeout.
func (c *Coordinator) Chosen(key []byte) (enc []byte, ok bool) {
	hash := ring.Hash(key)
	var holder ring.NodeID
	for try := range 2 {
		if try > 0 {
			// The other replicas may have lost the record. A quorum of theirs would then overwrite its last copy.
			// The key's writers wait for this round, so it takes only a part of their time.
			c.renew(key, holder, c.opts.Timeout/2)
		}
		p, g := c.group(hash)
		if g == nil {
			return nil, false
		}
		// All that answer: the first ones may be those that are behind, or say at once that they cannot be reached.
		read := message.Request{Kind: message.Read, Era: c.Era(), Hash: hash, Key: key}
		r := c.round(p, g, &read, nil, c.opts.Timeout, trace{})
		if ok = g.writes(r.atMax) && len(r.state) > 0; ok {
			enc = append(enc, r.state...)
		} else if !r.max.IsZero() {
			holder = g.members[r.atMax.first()].id
		}
		r.release()
		if ok || holder == "" {
			break
		}
	}
	return enc, ok
}
