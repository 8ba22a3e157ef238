package memcache

import (
	"time"

	"kai/node/internal/contract/caller"
	"kai/node/internal/contract/session"
	"kai/node/record"
)

// adapt returns an Opener for a Store from outside Kai. This file is the only place that knows the conventions of the
// public Session: optional setters, an empty Execute, and causes given as text.
func adapt(store Store) session.Opener {
	return func(client session.Client) session.Session {
		s := store.Session()
		if s, ok := s.(interface{ SetCaller(*caller.Caller) }); ok { // a quorum.Session
			s.SetCaller(client.Caller)
		}
		if s, ok := s.(interface{ SetAbandoned(func() bool) }); ok {
			s.SetAbandoned(client.Abandoned)
		}
		return &adapted{s}
	}
}

// adapted implements session.Session with a public Session.
type adapted struct{ Session }

func (a *adapted) Execute(ops []record.Op, results []record.Result) time.Duration {
	clear(results) // deferred ones are passed back
	took := a.Session.Execute(ops, results)
	for i := range results {
		switch r := &results[i]; {
		case r.Status != record.Unavailable:
		case r.Detail == DetailDeferred:
			r.Cause = record.Deferred
		case r.Detail == DetailOverloaded:
			r.Cause = record.Overloaded
		}
	}
	return took
}

func (a *adapted) Release() { a.Session.Execute(nil, nil) }
