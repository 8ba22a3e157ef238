package keyspace

import (
	"fmt"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/quorum"
	"kai/node/internal/replication/session"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// pairs puts partition 0 on nodes a and b, and partition 1 on a and c.
type pairs struct{}

func (pairs) Configuration(p ring.Partition) ring.Configuration {
	return ring.Configuration{Epoch: 1, Members: []ring.NodeID{"a", []ring.NodeID{"b", "c"}[p]}}
}

// startUnconfirmed returns node a of pairs, before its first exchange. answer plays the other nodes in exchanges.
func (f *fake) startUnconfirmed(answer func(ring.NodeID) message.Status) *Keyspace {
	f.intercept = func(id ring.NodeID, call *message.Call) bool {
		call.Reply.Status = answer(id)
		return true
	}
	k := New(Options{Self: "a", Gate: f, FlushAll: true})
	k.Attach(Cluster{
		Partitions: 2, Quorum: ring.Quorum{N: 2, R: 2, W: 1}, Table: pairs{},
		Open:  func(session.Client) session.Session { return f },
		Peers: func(id ring.NodeID) quorum.Replica { return fakePeer{f, id} },
		Eras:  f, Meta: noMeta{}, Horizon: time.Now,
	})
	return k
}

// getsIn returns n gets in a partition of pairs.
func getsIn(p ring.Partition, n int) (ops []record.Op) {
	for i := 0; len(ops) < n; i++ {
		if key := fmt.Append(nil, "key", i); ring.PartitionOf(ring.Hash(key), 2) == p {
			ops = append(ops, record.Op{Kind: record.Get, Key: key})
		}
	}
	return ops
}

// The quorum may return between the exchange and the request, with a flush that is due and that nobody has run.
func TestRequestIsRefusedAfterAFailedExchange(t *testing.T) {
	withFake(t, func(t *testing.T, f *fake) {
		f.set("k")
		s := f.startUnconfirmed(func(ring.NodeID) message.Status { return message.Unreachable }).Session()
		for _, kind := range []record.OpKind{record.Get, record.Set} {
			if result := do(s, kind, "k"); result.Cause != record.NoQuorum {
				t.Errorf("%s: %+v", kind, result)
			}
		}
		if result := do(s, record.Get, string(flushRegister)); result.Status != record.NotFound {
			t.Errorf("an internal key: %+v", result)
		}
	})
}

func TestAnyPartitionOfABatchConfirmsTheState(t *testing.T) {
	withFake(t, func(t *testing.T, f *fake) {
		status := map[ring.NodeID]message.Status{"b": message.Unreachable, "c": message.OK}
		k := f.startUnconfirmed(func(id ring.NodeID) message.Status { return status[id] })
		ops := append(getsIn(0, 8), getsIn(1, 1)...)
		results := make([]record.Result, len(ops))
		k.Session().Execute(ops, results)
		if last := results[len(ops)-1]; last.Status != record.NotFound || !k.trustsState() {
			t.Errorf("result %+v, state confirmed: %t", last, k.trustsState())
		}
	})
}
