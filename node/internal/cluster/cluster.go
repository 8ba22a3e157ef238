// Package cluster holds the few types and helpers that a node's components share.
package cluster

import (
	"context"
	"errors"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/replication/quorum"
	"kai/node/internal/wire/message"
)

// ErrNotBootstrapped is returned by operations that need a cluster before one exists.
var ErrNotBootstrapped = errors.New("the cluster is not bootstrapped yet")

// Table is the current configuration of every partition. *placement.Table implements it.
type Table interface {
	Configuration(ring.Partition) ring.Configuration
	Snapshot() placement.Snapshot
}

// Configurations returns a consistent copy of t, indexed by partition.
func Configurations(t Table) []ring.Configuration {
	snapshot := t.Snapshot()
	all := make([]ring.Configuration, snapshot.Len())
	for p := range all {
		all[p] = snapshot.At(ring.Partition(p))
	}
	return all
}

// Held counts the partitions of which id is a current or incoming replica.
func Held(t Table, id ring.NodeID) (count int) {
	snapshot := t.Snapshot()
	for p := range snapshot.Len() {
		if snapshot.At(ring.Partition(p)).Has(id) {
			count++
		}
	}
	return count
}

// Peers returns the sender for a node, never nil. For the local node it returns the local replica.
type Peers func(ring.NodeID) quorum.Replica

// Completion adapts a function to message.Completion.
type Completion func(*message.Call)

// Done implements message.Completion.
func (f Completion) Done(call *message.Call) { f(call) }

// Meta stores small named values durably. *store.Store implements it.
type Meta interface {
	Meta(name string) ([]byte, error)
	PutMeta(name string, value []byte, done interface{ Committed(error) })
}

// CommitFunc adapts a function to the callback of Meta.PutMeta.
type CommitFunc func(error)

// Committed calls f.
func (f CommitFunc) Committed(err error) { f(err) }

// PutMeta waits until value is durable. If ctx ends first, the write may still complete.
func PutMeta(ctx context.Context, m Meta, name string, value []byte) error {
	done := make(chan error, 1)
	m.PutMeta(name, value, CommitFunc(func(err error) { done <- err }))
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
