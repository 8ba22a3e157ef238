package replica

import (
	"fmt"
	"log/slog"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/test/storagetest"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// slowly has the first scan wait.
type slowly struct {
	*disk
	scans   atomic.Int32
	scanned chan struct{}
	goOn    chan struct{}
}

func (s *slowly) Scan(p ring.Partition, after []byte, fn func(key, enc []byte) error) error {
	if s.scans.Add(1) == 1 {
		close(s.scanned)
		<-s.goOn
	}
	return s.disk.Scan(p, after, fn)
}

// A node that restarted before it had cleared a partition for a move clears it late. If the move is taken back meanwhile, and begins anew, what came by the
// new one must stay.
func TestLateClearingSparesTheNextMove(t *testing.T) { synctest.Test(t, testLateClearing) }

func testLateClearing(t *testing.T) {
	d := &slowly{disk: newDisk(), scanned: make(chan struct{}), goOn: make(chan struct{})}
	joint := ring.Configuration{Epoch: 2, Members: []ring.NodeID{"a", "b"}, Next: []ring.NodeID{"a", self}}
	tab := &table{joint} // as found on the disk, without the mark
	wall := func() time.Time { return begun }
	fence, err := OpenFence(d, wall)
	if err != nil {
		t.Fatal(err)
	}
	fence.Covers(0)
	r := New(Options{Self: self, Storage: storagetest.On(d), Journal: d,
		Fence: fence, Configurations: tab,
		EncodeConfiguration: func(c ring.Configuration) []byte { return fmt.Append(nil, c) },
		Partitions:          4, PromiseSlots: 256, Refused: func(error) bool { return false }, Wall: wall, Clock: wall,
		NoRoom: storagetest.NoRoom, Reaches: storagetest.Reaches, Logger: slog.New(slog.DiscardHandler)})
	ask := func(q message.Request) message.Status {
		done := make(chan message.Status, 1)
		q.Key, q.Hash = key, ring.Hash(key)
		r.Send(&message.Call{Request: q, Completion: told(func(c *message.Call) { done <- c.Reply.Status })})
		return <-done
	}
	if s := ask(message.Request{Kind: message.Read, Epoch: 2}); s != message.Busy {
		t.Fatalf("read while it is cleared: %s", s)
	}
	<-d.scanned
	// The move is taken back, and begins anew. Whoever hears Busy comes again.
	configure := func(c ring.Configuration) bool {
		s := ask(message.Request{Kind: message.Configure, Configuration: c})
		return s == message.OK
	}
	undone := ring.Configuration{Epoch: 3, Members: joint.Members}
	again := ring.Configuration{Epoch: 4, Members: joint.Members, Next: joint.Next}
	if !configure(undone) || !configure(again) {
		close(d.goOn)
		for !configure(undone) || !configure(again) {
			runtime.Gosched()
		}
		d.goOn = nil
	}
	// It takes over what the old members hold.
	learnt := make(chan message.Status, 1)
	r.Learn(&message.Call{Request: message.Request{Kind: message.Accept, Epoch: 4, Key: key, Hash: ring.Hash(key), Record: encoded(ballot(5), "v")},
		Completion: told(func(c *message.Call) { learnt <- c.Reply.Status })})
	if s := <-learnt; s != message.OK {
		t.Fatalf("learn: %s", s)
	}
	r.MarkPulled(0, 4, record.Ballot{}, func(error) {})
	if d.goOn != nil {
		close(d.goOn)
	}
	synctest.Wait()
	if _, found, _ := d.Get(nil, 0, 0, key); !found || !r.Pulled(0, 4) {
		t.Errorf("pulled %v, and the record is there: %v", r.Pulled(0, 4), found)
	}
}

type told func(*message.Call)

func (f told) Done(c *message.Call) { f(c) }
