package keyspace

import (
	"time"

	"kai/node/internal/caller"
	"kai/node/internal/data/cluster"
	"kai/node/internal/ops/hotkeys"
	"kai/node/memcache"
	"kai/node/quorum"
	"kai/node/record"
)

// Session implements memcache.Store.
func (k *Keyspace) Session() memcache.Session { return &session{keys: k} }

// session puts the write gate in front of a coordinator session, which it opens on first use after Attach.
type session struct {
	keys   *Keyspace
	inner  memcache.Session
	meter  quorum.Meter   // for inner; may be nil
	caller *caller.Caller // for inner; nil unless the session serves a client

	countdown hotkeys.Countdown
}

// SetMeter passes m to the coordinator session. It must precede the first Execute.
func (s *session) SetMeter(m quorum.Meter) { s.meter = m }

// SetCaller implements caller.Session.
func (s *session) SetCaller(c *caller.Caller) { s.caller = c }

// Execute implements memcache.Session.
func (s *session) Execute(ops []record.Op, results []record.Result) time.Duration {
	if s.inner == nil {
		c := s.keys.cluster.Load()
		if c == nil {
			for i := range results {
				results[i] = unavailable(cluster.ErrNotBootstrapped)
			}
			return 0
		}
		s.inner = c.Session()
		caller.Pass(s.caller, s.inner)
		if metered, ok := s.inner.(interface{ SetMeter(quorum.Meter) }); ok {
			metered.SetMeter(s.meter)
		}
	}
	if !s.keys.trustsState() && !s.confirm(ops, results) {
		return 0
	}
	var took time.Duration
	if s.keys.opts.Gate.Closed() {
		took = s.executeReads(ops, results)
	} else {
		took = s.inner.Execute(ops, results)
	}
	if sampler := s.keys.opts.Sampler; sampler != nil && s.caller != nil {
		sampler.Observe(&s.countdown, ops, results)
	}
	return took
}

// confirm confirms the flush state, or refuses ops and returns false. It is separate from Execute to keep that frame
// small, because every connection has a stack.
func (s *session) confirm(ops []record.Op, results []record.Result) bool {
	if len(ops) == 0 {
		return true
	}
	c := s.keys.cluster.Load()
	err := s.keys.confirmState(c, c.partitionsOf(ops)...)
	for i := 0; err != nil && i < len(results); i++ {
		results[i] = unavailable(err)
	}
	return err == nil
}

// executeReads refuses the mutations among ops. Once the cluster has ended it refuses reads too, because the next
// generation may already hold newer values.
func (s *session) executeReads(ops []record.Op, results []record.Result) time.Duration {
	why := s.keys.refusal()
	var reads []record.Op
	var indexes []int
	for i := range ops {
		if ops[i].Mutates() || why == errEnded {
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

// Close implements memcache.Session.
func (s *session) Close() {
	if s.inner != nil {
		s.inner.Close()
	}
}

func unavailable(why error) record.Result {
	return record.Result{Status: record.Unavailable, Detail: why.Error()}
}
