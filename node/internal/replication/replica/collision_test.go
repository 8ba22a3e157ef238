package replica

import (
	"testing"

	"kai/node/internal/wire/message"
	"kai/node/record"
)

// sendColliding sends a record whose key has the same hash as every other key that it sends.
func (r *rig) sendColliding(send func(*message.Call), key string, b record.Ballot) *asked {
	a := &asked{}
	enc := record.Append(nil, []byte(key), &record.Record{Ballot: b, Kind: record.Value, Version: 1, CAS: 1})
	send(&message.Call{Completion: a, Request: message.Request{
		Kind: message.Accept, Epoch: 1, Hash: 7, Key: []byte(key), Record: enc,
	}})
	r.settle()
	return a
}

func TestKeysWithOneHashKeepTheirLeafsSum(t *testing.T) {
	d := newDisk()
	r := newRig(t, d)
	r.sumsNow()
	d.hold = true
	first := r.sendColliding(r.Send, "first", ballot(1))
	second := r.sendColliding(r.Send, "second", ballot(2))
	d.hold = false
	d.release(nil)
	r.want("first", first, message.OK, record.Ballot{}, nil)
	r.want("second", second, message.OK, record.Ballot{}, nil)
	sums, _ := r.sumsNow()
	if got, want := sums[message.Leaf(7)], message.Term(7, ballot(1))+message.Term(7, ballot(2)); got != want {
		t.Errorf("the leaf's sum is %x, want %x", got, want)
	}
}

func TestACopyIsNotDroppedForAnotherKeyWithItsHash(t *testing.T) {
	d := newDisk()
	r := newRig(t, d)
	d.hold = true
	r.sendColliding(r.Send, "first", ballot(2))
	copied := r.sendColliding(r.Learn, "second", ballot(1))
	d.hold = false
	d.release(nil)
	if copied.Reply.Status == message.Busy {
		copied = r.sendColliding(r.Learn, "second", ballot(1))
	}
	if copied.Reply.Status != message.OK || d.records["second"] == nil {
		t.Errorf("the copy was answered %v, and the disk has %q", copied.Reply.Status, d.records["second"])
	}
}
