package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/basefile"
	"kai/node/internal/storage/store"
	"kai/node/internal/test/memstore"
	"kai/node/internal/test/mutant"
	"kai/node/internal/test/storagetest"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// slowOrigin knows its records a second after the first Fetch.
type slowOrigin struct {
	records map[string][]byte
	fetched atomic.Bool
}

func (o *slowOrigin) Peek(_ ring.Partition, _ uint64, key []byte) ([]byte, bool) {
	return o.records[string(key)], o.fetched.Load()
}

func (o *slowOrigin) Fetch(context.Context, ring.Partition, uint64, []byte) {
	time.Sleep(time.Second)
	o.fetched.Store(true)
}

func (*slowOrigin) Hurry(ring.Partition) {}

// deferring is a replica on a real store, whose one partition is not loaded.
type deferring struct {
	*Replica
	origin *slowOrigin
}

var originKey = []byte("key")

func stateAt(key []byte, kind record.Kind, at time.Time) []byte {
	b := record.Ballot{Epoch: 1, Stamp: record.NewStamp(record.Ticks(at), 1)}
	return record.Append(nil, key, &record.Record{Ballot: b, Version: b.Stamp, CAS: b.Stamp, Kind: kind})
}

func withDeferring(check func(deferring) error) error {
	s, err := storagetest.Open(store.Options{
		Disk: memstore.NewDisk(memstore.DiskOptions{}), Table: memstore.NewTable(), CacheBytes: 256 << 10,
		OverlayBytes: 64 << 10, SegmentBytes: 256 << 10, ReserveBytes: -1,
		Bases: basefile.Policy{MinBytes: 1},
	})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = s.Run(ctx) })
	defer func() { cancel(); running.Wait(); _ = s.Close() }()
	fence, err := OpenFence(s, time.Now)
	if err != nil {
		return err
	}
	r := New(Options{
		Self: self, Storage: s, Journal: s, Fence: fence, Partitions: 1, PromiseSlots: 256, Wall: time.Now,
		Clock: time.Now, NoRoom: storagetest.NoRoom, Reaches: storagetest.Reaches,
		Configurations:      &table{ring.Configuration{Epoch: 1, Members: []ring.NodeID{self}}},
		EncodeConfiguration: func(ring.Configuration) []byte { return nil },
		Refused:             func(err error) bool { return errors.Is(err, store.ErrBusy) },
		Logger:              slog.New(slog.DiscardHandler),
	})
	original := stateAt(originKey, record.Value, time.Now().Add(-time.Hour))
	origin := &slowOrigin{records: map[string][]byte{string(originKey): original}}
	if err := r.Defer(origin, []ring.Partition{0}); err != nil {
		return err
	}
	return check(deferring{r, origin})
}

type replies chan message.Reply

func (c replies) Done(call *message.Call) { c <- call.Reply }

func (d deferring) start(q message.Request) replies {
	done := make(replies, 1)
	q.Epoch, q.Hash = d.opts.Configurations.Configuration(0).Epoch, ring.Hash(q.Key)
	d.Send(&message.Call{Request: q, Completion: done})
	return done
}

func (d deferring) read(key []byte) message.Reply {
	return <-d.start(message.Request{Kind: message.Read, Key: key})
}

func (d deferring) fill() error {
	sink := d.Fill(context.Background(), 0, 1)
	defer sink.Close()
	for key, enc := range d.origin.records {
		if _, err := sink.Add([]byte(key), enc); err != nil {
			return err
		}
	}
	return sink.Attach()
}

func playDeferring(t *testing.T, check func(deferring) error) error {
	return simulate(t, 0, func() error { return withDeferring(check) })
}

// The fleet simulation checks the other rules.
func TestRulesOfAnUnloadedPartition(t *testing.T) {
	for _, check := range []func(deferring) error{
		checkFenceCoversOrigin, checkNoPurgeBeforeLoad, checkClearEndsLoad, checkColdReadsDelayNoOthers,
		checkTouchStoresTheValue,
	} {
		if err := playDeferring(t, check); err != nil {
			t.Error(err)
		}
	}
}

func TestUnloadedPartitionMutants(t *testing.T) {
	for _, m := range []struct {
		name, symptom string
		check         func(deferring) error
	}{
		{"origin.OriginFence", "the fence does not cover the reply", checkFenceCoversOrigin},
		{"origin.OriginPurge", "the deleted key is at", checkNoPurgeBeforeLoad},
		{"origin.OriginClear", "a new member answers", checkClearEndsLoad},
		{"origin.OriginTouch", "the value is not in the log", checkTouchStoresTheValue},
	} {
		t.Run(m.name, func(t *testing.T) {
			mutant.Catch(t, m.symptom, func() error { return playDeferring(t, m.check) }, m.name)
		})
	}
}

func checkFenceCoversOrigin(d deferring) error {
	d.origin.records[string(originKey)] = stateAt(originKey, record.Value, time.Now().Add(8*time.Second))
	reply := d.read(originKey)
	if synctest.Wait(); reply.Ballot.IsZero() || d.opts.Fence.durable.Load() < reply.Ballot.Stamp.Ticks() {
		return fmt.Errorf("the fence does not cover the reply %+v", reply)
	}
	return nil
}

func checkNoPurgeBeforeLoad(d deferring) error {
	tombstone := stateAt(originKey, record.Tombstone, time.Now())
	b := record.PeekBallot(tombstone)
	<-d.start(message.Request{Kind: message.Accept, Key: originKey, Record: tombstone})
	for _, confirm := range []bool{true, false} {
		items := message.AppendDead(nil, originKey, b)
		<-d.start(message.Request{Kind: message.Purge, Ballot: b, Digest: confirm, Items: items})
	}
	if err := d.fill(); err != nil {
		return err
	}
	if reply := d.read(originKey); reply.Ballot != b {
		return fmt.Errorf("the deleted key is at %v, want %v", reply.Ballot, b)
	}
	return nil
}

// checkTouchStoresTheValue touches a value that only the origin has.
func checkTouchStoresTheValue(d deferring) error {
	var r record.Record
	record.View(d.origin.records[string(originKey)], &r)
	r.Value = make([]byte, 10_000)
	d.origin.records[string(originKey)] = record.Append(nil, originKey, &r)
	touch := message.Request{Kind: message.Accept, Key: originKey, Touch: true, Ballot: r.Ballot}
	r.Ballot.Stamp = record.NewStamp(record.Ticks(time.Now().Add(time.Second)), 1)
	enc := record.Append(nil, originKey, &r)
	touch.Record = enc[:record.HeadLen(enc)]
	if reply := <-d.start(touch); reply.Status != message.OK {
		return fmt.Errorf("the touch returns %v", reply.Status)
	}
	if d.opts.Storage.(*store.Store).Stats().LogBytes < int64(len(r.Value)) {
		return errors.New("the value is not in the log")
	}
	return nil
}

// checkClearEndsLoad moves the partition away and back. Its other members may have purged the key meanwhile.
func checkClearEndsLoad(d deferring) error {
	back := ring.Configuration{Epoch: 4, Members: []ring.NodeID{"other"}, Next: []ring.NodeID{self}}
	<-d.start(message.Request{Kind: message.Configure, Configuration: back})
	if err := d.fill(); err != nil {
		return err
	}
	if reply := d.read(originKey); reply.Status != message.OK || !reply.Ballot.IsZero() {
		return fmt.Errorf("a new member answers %+v", reply)
	}
	return nil
}

func checkColdReadsDelayNoOthers(d deferring) error {
	var cold []replies
	for i := range 4 * maxDisk {
		cold = append(cold, d.start(message.Request{Kind: message.Read, Key: fmt.Append(nil, i)}))
	}
	began := time.Now()
	if reply := d.read(record.CutoffKey()); reply.Status != message.OK || time.Since(began) > 0 {
		return fmt.Errorf("a read of the disk took %s: %+v", time.Since(began), reply)
	}
	for _, done := range cold {
		if reply := <-done; reply.Status != message.OK {
			return fmt.Errorf("a cold read has failed: %+v", reply)
		}
	}
	return nil
}
