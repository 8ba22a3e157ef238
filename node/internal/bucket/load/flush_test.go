package load

import (
	"context"
	"maps"
	"slices"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/source"
	"kai/node/internal/cluster"
	"kai/node/internal/replication/replica"
	"kai/node/internal/wire/message"
	"kai/node/record"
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
		"resumed":                    {pending, true, true, inherited},
		"resumed without base files": {pending, true, false, inherited},
		"resumed with none pending":  {record.Cutoff{Era: 12}, true, true, ""},
		"started by an operator":     {pending, false, true, ""},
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
		n.noFiles.Store(!c.bulk)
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
		if own, _ := n.store.Meta(cluster.FlushMeta); string(own) != c.want {
			t.Errorf("%s: the node's own copy is %q, want %q", name, own, c.want)
		}
		n.stop()
	}
}

// reloaded stores records on one node, takes a snapshot, and returns those that a resumed node has loaded from it.
func reloaded(t *testing.T, records map[string]record.Record, bulk bool) map[string]record.Record {
	source := newNode(t, newBucket(t), 1)
	stamp := record.NewStamp(record.Ticks(time.Unix(1760000000, 0)), 1)
	for name, r := range records {
		key, stored := []byte(name), make(chan struct{})
		r.Kind, r.Ballot, r.Version, r.CAS = record.Value, record.Ballot{Epoch: 1, Stamp: stamp}, stamp, stamp
		source.replica.Learn(&message.Call{
			Request: message.Request{
				Kind: message.Accept, Epoch: 1, Hash: ring.Hash(key), Key: key, Record: record.Append(nil, key, &r),
			},
			Completion: cluster.Completion(func(*message.Call) { close(stored) }),
		})
		<-stored
	}
	source.snapshot(t, testCluster, "s")
	source.stop()

	n := newNode(t, source.bucket, 1)
	defer n.stop()
	n.Resumed = func(context.Context) (bool, error) { return true, nil }
	n.noFiles.Store(!bulk)
	check(t, Load(t.Context(), n.Options))
	loaded := map[string]record.Record{}
	n.scan(t, func(_ ring.Partition, key, enc []byte) {
		var r record.Record
		check(t, record.Decode(key, slices.Clone(enc), &r))
		loaded[string(key)] = r
	})
	return loaded
}

func TestLoadDropsValuesThatExpiredBeforeTheSnapshot(t *testing.T) {
	in := func(d time.Duration) record.Record { return record.Record{Expiry: uint32(time.Now().Add(d).Unix())} }
	for _, bulk := range []bool{true, false} {
		loaded := reloaded(t, map[string]record.Record{"expired": in(-time.Hour), "later": in(time.Hour), "never": {}}, bulk)
		if got := slices.Sorted(maps.Keys(loaded)); !slices.Equal(got, []string{"later", "never"}) {
			t.Errorf("bulk %v: loaded %q", bulk, got)
		}
	}
}

// The flush has run, and a client has written since, but the register still shows it as pending.
func TestInheritedFlushSparesWritesThatFollowedIt(t *testing.T) {
	due := time.Unix(1760000000, 0)
	next := record.EraAfter(due.Add(20 * time.Second))
	register := record.Cutoff{Era: 7, Delay: time.Hour, Due: due, Next: next, Sequence: 9 << 32}
	loaded := reloaded(t, map[string]record.Record{
		string(record.CutoffKey()): {Value: register.Encode()}, "before": {Era: 7}, "after": {Era: next},
	}, true)
	for key, want := range map[string]bool{"before": true, "after": false} {
		if r, ok := loaded[key]; !ok || r.Flush([]byte(key), next) != want {
			t.Errorf("%s: loaded %v, flushed %v", key, ok, !want)
		}
	}
	if got := record.ParseCutoff(loaded[string(record.CutoffKey())].Value); got.Next != next || got.Sequence != 1 {
		t.Errorf("the register is %+v", got)
	}
}

func TestLoadKeepsValuesThatAnotherClockMayTakeForLive(t *testing.T) {
	cut := time.Unix(1760000000, 0)
	got := source.ExpiredAtLoad(&backup.Manifest{Begin: backup.Begin{Cut: cut}})
	if want := cut.Add(-replica.MaxLead).Unix(); int64(got) != want {
		t.Errorf("values are dropped up to %d, want %d", got, want)
	}
}
