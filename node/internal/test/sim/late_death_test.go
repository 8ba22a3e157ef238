package sim

import (
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/test/simtest"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// A deletion whose coordinator died has reached one replica, which the newest snapshot did not ask. It comes to the others later, as it is. It must not be forgotten
// before a snapshot has it: that one holds the record alive.
func TestLateDeathIsInASnapshot(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := NewCluster(Config{Seed: 1, Nodes: 3, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 1, Timeout: time.Second, PurgeAge: time.Millisecond, Snapshots: true})
		defer c.end()
		key := []byte("dies")
		c.set(t, 0, "dies", "alive")
		time.Sleep(time.Second)

		last := c.nodes[2].current()
		enc, found, err := last.volume.Get(nil, 0, ring.Hash(key), key)
		var rec record.Record
		if err != nil || !found || record.Decode(key, enc, &rec) != nil {
			t.Fatal(err)
		}
		stamp := record.NewStamp(record.Ticks(last.wall()), 0)
		rec.Kind, rec.Value, rec.Version, rec.CAS, rec.Ballot.Stamp = record.Tombstone, nil, record.Version(stamp), record.Version(stamp), stamp
		done := make(chan message.Status, 1)
		call := &message.Call{Completion: completion(func(call *message.Call) { done <- call.Reply.Status })}
		call.Request = message.Request{Kind: message.Accept, Epoch: 1, Key: key, Hash: ring.Hash(key), Record: record.Append(nil, key, &rec)}
		go last.Replica.Learn(call)
		if s := <-done; s != message.OK {
			t.Fatal(s)
		}
		time.Sleep(12 * time.Second)

		first := c.nodes[0].current()
		s := &snapshot{cut: first.wall(), rows: make([][]item, 1)}
		if _, err := first.Repairer.Gather(t.Context(), 0, c.Quorum); err != nil {
			t.Fatal(err)
		}
		var held record.Record
		leaf := []int{message.Leaf(ring.Hash(key))}
		if err := first.Repairer.Own(t.Context(), 0, leaf, func(_ uint64, k, enc []byte) error {
			if string(k) == string(key) {
				return record.Decode(key, append([]byte(nil), enc...), &held)
			}
			return nil
		}, func() error { return nil }); err != nil {
			t.Fatal(err)
		}
		c.bucket.add(s)

		for range 10 {
			time.Sleep(time.Minute)
			for _, n := range c.nodes {
				n.current().Repairer.Pass(t.Context())
			}
		}
		if r := c.ask(t, 0, record.Op{Kind: record.Get, Key: key}); r.Status != record.NotFound {
			t.Fatalf("the deletion did not spread: %+v", r)
		}
		r := c.ask(t, 0, record.Op{Kind: record.Restore, Key: key, Delta: uint64(held.Version), Value: held.Value})
		if held.Kind != record.Value || r.Status != record.NotStored {
			t.Errorf("the newest snapshot brings back what was deleted: %+v", r)
		}
		// The next one has the deletion.
		c.bucket.add(&snapshot{cut: first.wall(), rows: make([][]item, 1)})
		for range 10 {
			time.Sleep(time.Minute)
			for _, n := range c.nodes {
				n.current().Repairer.Pass(t.Context())
			}
		}
		if n := len(c.nodes[0].disk.records); n != 0 {
			t.Errorf("%d records are left", n)
		}
	})
}
