package keyspace

import (
	"errors"
	"time"

	"kai/node/internal/cluster"
	"kai/node/internal/frontend/hotkeys"
	"kai/node/internal/lifecycle"
	"kai/node/internal/replication/session"
	"kai/node/record"
)

// Open is a session.Opener whose sessions pass the write gate.
func (k *Keyspace) Open(client session.Client) session.Session {
	if nearest := client.Nearest; nearest != nil {
		// Behind a closed gate, only a quorum can tell that no later generation serves.
		client.Nearest = func() bool { return !k.opts.Gate.Closed() && nearest() }
	}
	return &gated{keys: k, client: client}
}

// Session opens a session for Kai's own work.
func (k *Keyspace) Session() session.Session { return k.Open(session.Client{}) }

// gated puts the write gate in front of a coordinator session, which it opens on first use after Attach.
type gated struct {
	keys      *Keyspace
	client    session.Client
	inner     session.Session
	countdown hotkeys.Countdown
}

// Execute implements session.Session.
func (s *gated) Execute(ops []record.Op, results []record.Result) time.Duration {
	if s.inner == nil {
		c := s.keys.cluster.Load()
		if c == nil {
			session.Fail(results, cluster.ErrNotBootstrapped.Error())
			return 0
		}
		s.inner = c.Open(s.client)
	}
	if len(ops) > 0 && s.keys.cannotExpire(ops[0].Key) {
		session.Fail(results, whyUnchecked)
		return 0
	}
	var took time.Duration
	if s.keys.barrier.running.Load() != nil && s.client.Caller != nil { // a flush's own writes have no Caller
		took = s.keys.barrier.await(ops)
	}
	if len(ops) > 0 && !s.keys.trustsState() && !s.confirm(ops, results) {
		return took
	}
	if why := s.keys.opts.Gate.Refusal(); why != nil {
		took += s.executeReads(ops, results, why)
	} else {
		took += s.inner.Execute(ops, results)
	}
	if sampler := s.keys.opts.Sampler; sampler != nil && s.client.Caller != nil {
		sampler.Observe(&s.countdown, ops, results)
	}
	return took
}

const whyUnchecked = "no quorum has confirmed this node's clock since it started"

// cannotExpire reports whether the node must leave a key alone, because it cannot tell whether the value has expired.
// Kai's own keys never expire, and a recovery needs them.
func (k *Keyspace) cannotExpire(key []byte) bool {
	return k.opts.Expiration && !k.opts.WallChecked() && !record.Internal(key)
}

// confirm confirms the flush state, or refuses ops and returns false. It is separate from Execute to keep that frame
// small, because every connection has a stack.
func (s *gated) confirm(ops []record.Op, results []record.Result) bool {
	err := s.keys.confirmFor(s.keys.cluster.Load(), ops)
	switch why := s.keys.opts.Gate.Refusal(); {
	case err == nil:
		return true
	case !errors.Is(err, errUnconfirmed):
		session.Fail(results, err.Error())
	case why != nil: // the node's state probably explains the missing quorum
		session.Fail(results, why.Error())
	default:
		session.Refuse(results, record.NoQuorum) // noreply writes wait for the quorum
	}
	return false
}

// executeReads refuses the mutations among ops. Once the cluster has ended it refuses reads too, because the next
// generation may already hold newer values.
func (s *gated) executeReads(ops []record.Op, results []record.Result, why error) time.Duration {
	var reads []record.Op
	var indexes []int
	for i := range ops {
		if ops[i].Mutates() || why == lifecycle.ErrEnded {
			results[i] = unavailable(why)
			continue
		}
		reads, indexes = append(reads, ops[i]), append(indexes, i)
	}
	found := make([]record.Result, len(reads))
	took := s.inner.Execute(reads, found)
	for i, result := range found {
		results[indexes[i]] = result
	}
	return took
}

// Release implements session.Session.
func (s *gated) Release() {
	if s.inner != nil {
		s.inner.Release()
	}
}

// Close implements session.Session.
func (s *gated) Close() {
	if s.inner != nil {
		s.inner.Close()
	}
}

func unavailable(why error) record.Result {
	return record.Result{Status: record.Unavailable, Detail: why.Error()}
}
