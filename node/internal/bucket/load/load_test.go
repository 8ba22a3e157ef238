package load

import (
	"context"
	"errors"
	"maps"
	"strings"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/storage/store"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

func TestOverlap(t *testing.T) {
	for _, of := range []int{1, 4, 64, 1024} {
		for _, now := range []int{1, 4, 64, 1024} {
			all := 0
			for p := range of {
				from, end := overlap(p, of, now)
				all += end - from
			}
			if all != max(of, now) {
				t.Errorf("%d of %d: %d overlaps", now, of, all)
			}
			for i := range 1000 {
				hash := ring.Hash([]byte{byte(i), byte(i >> 8)})
				from, end := overlap(int(ring.PartitionOf(hash, of)), of, now)
				if p := int(ring.PartitionOf(hash, now)); p < from || p >= end {
					t.Fatalf("%d of %d: partition %d is not within %d to %d", now, of, p, from, end)
				}
			}
		}
	}
}

func TestMissingSnapshotNamesTheFix(t *testing.T) {
	n := newNode(t, newBucket(t), 1)
	for want, snapshots := range map[string]Snapshots{
		"seal --lost SNAPSHOT --confirm kai,": n.Snapshots, "set KAI_BACKUP_URL": nil,
	} {
		ctx, cancel := context.WithCancel(t.Context())
		var state string
		n.Snapshots, n.Progress = snapshots, func(s string) { state = s; cancel() }
		if err := Load(ctx, n.Options); !errors.Is(err, context.Canceled) || !strings.Contains(state, want) {
			t.Errorf("error %v, state %q", err, state)
		}
	}
}

func TestFailedDiskEndsTheLoad(t *testing.T) {
	n := newNode(t, newBucket(t), 1)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	n.DiskFailure = func() error { return store.ErrFailed } // the attempt fails for its missing snapshot
	n.Progress = func(state string) {
		if strings.HasPrefix(state, "cannot load") {
			cancel()
		}
	}
	if err := Load(ctx, n.Options); !errors.Is(err, store.ErrFailed) {
		t.Errorf("the load ends with %v", err)
	}
}

func TestOnlyInitialMembersLoadAndOnlyOnce(t *testing.T) {
	n := newNode(t, newBucket(t), 1)
	n.snapshot(t, testCluster, "s")
	loaded := func(id ring.NodeID) bool {
		done, err := Loaded(n.store, n.Founding, id)
		check(t, err)
		return done
	}
	if loaded("a") || !loaded("later") {
		t.Fatal("only the initial member should have to load")
	}
	check(t, Load(t.Context(), n.Options))
	if marker, _ := n.store.Meta("begun"); !loaded("a") || string(marker) != "s" { // the name is a stored format
		t.Fatalf("marker %q after the load", marker)
	}
	n.Snapshots = nil
	check(t, Load(t.Context(), n.Options))
}

// The second attempt is that of a node that crashed before it stored its marker.
func TestLoad(t *testing.T) {
	contents := func(n *testNode) map[string]string {
		all := map[string]string{}
		n.scan(t, func(_ ring.Partition, key, _ []byte) { all[string(key)] = "" })
		for key := range all {
			hash := ring.Hash([]byte(key))
			enc, found, err := n.store.Get(nil, ring.PartitionOf(hash, n.Founding.Partitions), hash, []byte(key))
			if err != nil || !found || record.PeekBallot(enc).Epoch != 1 {
				t.Fatalf("%s: found %t, %v", key, found, err)
			}
			all[key] = string(enc)
		}
		return all
	}
	source := newNode(t, newBucket(t), 16)
	source.fill(t, 5000, 104)
	source.fill(t, 100, 10_000)
	source.fill(t, 3, 1_000_000)
	source.snapshot(t, testCluster, "s")
	want := contents(source)
	source.stop()
	for _, partitions := range []int{16, 2, 128} {
		n := newNode(t, source.bucket, partitions)
		for try := range 2 {
			check(t, newAttempt(n.Options).run(t.Context()))
			if got := contents(n); len(got) != 5103 || !maps.Equal(got, want) {
				t.Errorf("%d partitions, attempt %d: the %d records differ from the source", partitions, try, len(got))
			}
		}
		n.stop()
	}
}

// Records written while the previous cluster's clocks were an hour ahead must be writable at once.
func TestLoadAfterClocksWereSetBack(t *testing.T) {
	key, source := []byte("key"), newNode(t, newBucket(t), 1)
	a, ahead := newAttempt(source.Options), record.NewStamp(record.Ticks(time.Now().Add(time.Hour)), 1)
	check(t, a.learn(t.Context(), key, encode(key, []byte("value"), ahead)))
	check(t, a.wait())
	source.snapshot(t, testCluster, "s")

	n := newNode(t, source.bucket, 1, ring.Node{ID: "b"}, ring.Node{ID: "c"}) // a sole replica accepts any clock
	check(t, Load(t.Context(), n.Options))
	prepare := func(key []byte, ticks uint64) message.Reply {
		reply, ballot := make(chan message.Reply, 1), record.Ballot{Epoch: 1, Stamp: record.NewStamp(ticks, 2)}
		n.replica.Send(&message.Call{
			Request: message.Request{
				Kind: message.Prepare, Epoch: 1, Hash: ring.Hash(key), Key: key, Ballot: ballot,
			},
			Completion: cluster.Completion(func(call *message.Call) { reply <- call.Reply }),
		})
		return <-reply
	}
	if other := prepare([]byte("other"), record.Ticks(time.Now())); other.Status != message.OK {
		t.Errorf("a current ballot for another key: %s", other.Status)
	}
	now := prepare(key, record.Ticks(time.Now()))
	if now.Status != message.Nack {
		t.Fatalf("a current ballot: %s", now.Status)
	}
	if next := prepare(key, now.Ballot.Stamp.Ticks()+1); next.Status != message.OK {
		t.Errorf("the ballot after the record's: %s", next.Status)
	}
}

// One value exceeds the in-flight limit, and the others together exceed the store's queue.
func TestLoadLargeValues(t *testing.T) {
	n := newNode(t, nil, 16)
	missing := n.fill(t, 1, maxInFlightBytes+1) + n.fill(t, 149, 900_000)
	n.scan(t, func(_ ring.Partition, key, enc []byte) { missing -= int64(len(key) + len(enc)) })
	if missing != 0 {
		t.Errorf("%d bytes are missing", missing)
	}
}
