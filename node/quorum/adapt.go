package quorum

import (
	"time"

	"kai/node/internal/contract"
	"kai/node/internal/contract/confirmed"
	"kai/node/internal/contract/pace"
	"kai/node/record"
	"kai/node/ring"
)

// This file completes what other programs pass through the released API. A member needs only newMember.

// adapt fills in the options that may be nil.
func (o *Options) adapt() {
	if o.Clock == nil {
		o.Clock = o.Wall
	}
	if o.Pace == nil {
		o.Pace = new(pace.Table)
	}
	if o.Adopt == nil {
		o.Adopt = func(ring.Partition, ring.Configuration) {}
	}
	if o.Peer == nil {
		o.Peer = func([]byte) Replica { return nil }
	}
	if o.LocalEra == nil {
		o.LocalEra = func() uint32 { return 0 }
	}
	for _, f := range []*func() bool{&o.Upgraded, &o.Touches, &o.Votes, &o.Yields} {
		if *f == nil {
			*f = func() bool { return false }
		}
	}
}

// newMember finds out whether r is a link or a local replica.
func newMember(id ring.NodeID, r Replica) member {
	m := member{id: id, replica: r, link: narrowLink{r}, pace: unbound}
	if link, ok := r.(contract.Link); ok {
		m.link = link
	}
	switch local := r.(type) {
	case contract.Voter:
		m.local = local
	case Reader:
		m.local = narrowVoter{r, local}
	}
	return m
}

// narrowLink calls each further method that a Replica has.
type narrowLink struct{ Replica }

func (r narrowLink) Backlog() time.Duration {
	if own, ok := r.Replica.(interface{ Backlog() time.Duration }); ok {
		return own.Backlog()
	}
	return 0
}

func (r narrowLink) Hedged() {
	if own, ok := r.Replica.(interface{ Hedged() }); ok {
		own.Hedged()
	}
}

// narrowVoter does the same for a Reader. It confirms no leaf, which takes an internal type.
type narrowVoter struct {
	Replica
	Reader
}

func (narrowVoter) ConfirmLeaves(ring.Partition, *confirmed.Contact, func(int, uint64) bool) {}

func (r narrowVoter) SumWith(p ring.Partition, hash uint64, key []byte, b record.Ballot) (sum uint64, ok bool) {
	if own, ok := r.Replica.(interface {
		SumWith(ring.Partition, uint64, []byte, record.Ballot) (uint64, bool)
	}); ok {
		return own.SumWith(p, hash, key, b)
	}
	return 0, false
}

func (r narrowVoter) Unloaded(p ring.Partition) bool {
	own, ok := r.Replica.(interface{ Unloaded(ring.Partition) bool })
	return ok && own.Unloaded(p)
}
