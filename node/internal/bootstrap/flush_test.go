package bootstrap

import (
	"context"
	"testing"
	"time"

	"kai/node/internal/cluster"
	"kai/node/message"
	"kai/node/record"
	"kai/node/ring"
)

func TestOnlyAResumedClusterInheritsADelayedFlush(t *testing.T) {
	key, due := record.CutoffKey(), time.UnixMicro(1_800_000_000_000_000)
	pending := record.Cutoff{Era: 12, Delay: time.Hour, Due: due}
	inherited := string(record.Cutoff{Delay: time.Hour, Due: due}.Encode())
	for name, c := range map[string]struct {
		register      record.Cutoff
		resumed, bulk bool
		want          string
	}{
		"resumed":                     {pending, true, true, inherited},
		"resumed without a bulk load": {pending, true, false, inherited},
		"resumed with none pending":   {record.Cutoff{Era: 12}, true, true, ""},
		"started by an operator":      {pending, false, true, ""},
	} {
		source, stored := newNode(t, newBucket(t), 1), make(chan struct{})
		source.replica.Learn(&message.Call{
			Request: message.Request{
				Kind: message.Accept, Epoch: 1, Hash: ring.Hash(key), Key: key,
				Record: encode(key, c.register.Encode(), record.NewStamp(record.Ticks(time.Unix(1760000000, 0)), 1)),
			},
			Completion: cluster.Completion(func(*message.Call) { close(stored) }),
		})
		<-stored
		source.snapshot(t, testCluster, "s")
		source.stop()

		n := newNode(t, source.bucket, 4)
		n.Resumed = func(context.Context) (bool, error) { return c.resumed, nil }
		if !c.bulk {
			n.Build = nil
		}
		check(t, Load(t.Context(), n.Options))
		var r record.Record
		hash := ring.Hash(key)
		enc, found, err := n.store.Get(nil, ring.PartitionOf(hash, 4), hash, key)
		if check(t, err); found {
			check(t, record.Decode(key, enc, &r))
		}
		if string(r.Value) != c.want {
			t.Errorf("%s: the register holds %q, want %q", name, r.Value, c.want)
		}
		n.stop()
	}
}
