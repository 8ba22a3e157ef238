package replica

import (
	"kai/node/internal/base/ring"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
)

// A replica withholds a partition that it could not load from the cluster's initial snapshot. It then takes no part in
// anything that concerns clients' keys, so the partition cannot be read, written, listed, copied or purged through it.
// It still serves and transfers the cluster's own registers, which other partitions depend on.

// Withhold starts to withhold p. joined is the epoch of the move that brought it to this node, at which the cluster had
// not served it yet, or 0 for an initial member.
func (r *Replica) Withhold(p ring.Partition, joined uint32) {
	r.transfers.joined[p].Store(joined)
	r.parts[p].withheld.Store(true)
}

// Release ends Withhold.
func (r *Replica) Release(p ring.Partition) { r.parts[p].withheld.Store(false) }

// Withheld reports whether p is withheld.
func (r *Replica) Withheld(p ring.Partition) bool { return r.parts[p].withheld.Load() }

// Seedable reports whether p is withheld and this node has been its member since before the cluster served it. A purge
// needs all members, so none has happened, and the initial snapshot cannot bring a deleted key back.
func (r *Replica) Seedable(p ring.Partition) bool {
	return r.Withheld(p) && r.cleans.done[p].Load() == r.transfers.joined[p].Load() &&
		r.opts.Configurations.Configuration(p).Has(r.opts.Self)
}

// Seed is Learn for a record of the initial snapshot. It requires Seedable.
func (r *Replica) Seed(call *message.Call) {
	r.learn(call, func(p ring.Partition, epoch uint32, key int) message.Status {
		s := r.follows(p, epoch, key)
		if s == message.OK && !r.Seedable(p) {
			return message.NotReplica
		}
		return s
	})
}

// serveCall is serve for a request of any kind.
func (r *Replica) serveCall(call *message.Call) message.Status {
	s := r.follows(call.Partition, call.Epoch, len(call.Key))
	if s == message.OK && r.hasLost(call.Partition) && !servesDespiteLoss(&call.Request) {
		return message.Corrupt
	}
	if s != message.OK || !r.Withheld(call.Partition) {
		return s
	}
	switch call.Kind {
	case message.Read, message.Prepare, message.Accept:
		return r.serve(call.Partition, call.Epoch, len(call.Key))
	case message.Eras, message.Pulled:
		return message.OK
	case message.Transfer:
		if field.RegistersOnly.In(&call.Request) {
			return message.OK
		}
	}
	return message.NotVoting
}
