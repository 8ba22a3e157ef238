package replica

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// snapshotted is a rig with a bucket. It has been up for an hour, and a snapshot has just begun and completed.
type snapshotted struct {
	*rig
	cut time.Time
}

func newSnapshotted(t *testing.T) *snapshotted {
	s := &snapshotted{rig: newRig(t, newDisk())}
	s.opts.PurgeAge = func() time.Duration { return s.now.Sub(s.cut) + MaxLead }
	if err := s.ResumeArrivals(0, 1); err != nil {
		t.Fatal(err)
	}
	s.snapshotAfter(time.Hour)
	return s
}

func (s *snapshotted) snapshotAfter(d time.Duration) {
	s.now = s.now.Add(d)
	s.cut = s.now
}

func (s *snapshotted) ago(d time.Duration) record.Ballot {
	return record.Ballot{Epoch: 1, Stamp: record.NewStamp(record.Ticks(s.now.Add(-d)), 2)}
}

// learn stores a tombstone as a transfer does.
func (s *snapshotted) learn(key string, b record.Ballot) {
	s.t.Helper()
	rec := record.Record{Ballot: b, Kind: record.Tombstone, Version: b.Stamp, CAS: b.Stamp}
	a := &asked{Call: message.Call{Request: message.Request{
		Kind: message.Accept, Epoch: 1, Key: []byte(key), Hash: ring.Hash([]byte(key)),
		Record: record.Append(nil, []byte(key), &rec),
	}}}
	a.Completion = a
	if s.Learn(&a.Call); a.Reply.Status != message.OK {
		s.t.Fatal(a.Reply.Status)
	}
}

func (s *snapshotted) confirms(key string, b record.Ballot) bool {
	return string(s.purging(true, b, dead(key, b)).Reply.Items) == "\x01"
}

func TestLateArrivalHoldsBackOnlyNewerRecords(t *testing.T) {
	s := newSnapshotted(t)
	early := s.ago(0)
	s.learn("early", early)
	s.snapshotAfter(time.Hour)
	late := s.ago(10 * time.Minute)
	s.learn("late", late)
	if !s.confirms("early", early) || s.confirms("late", late) {
		t.Error("want only the record that the snapshot has confirmed")
	}
	before := s.cut
	s.snapshotAfter(time.Minute)
	if !s.confirms("late", late) {
		t.Error("not confirmed after the next snapshot")
	}
	if s.cut = before; s.confirms("late", late) {
		t.Error("confirmed although that snapshot was lost")
	}
}

func TestSlowCommitIsALateArrival(t *testing.T) {
	s := newSnapshotted(t)
	b := s.ago(0)
	s.disk.hold = true
	rec := record.Record{Ballot: b, Kind: record.Tombstone, Version: b.Stamp, CAS: b.Stamp}
	s.ask(message.Request{Kind: message.Accept, Record: record.Append(nil, key, &rec), Came: clock.Now() - time.Minute})
	s.snapshotAfter(time.Minute)
	s.disk.hold = false
	s.disk.release(nil)
	if s.confirms(string(key), b) {
		t.Error("confirmed a tombstone that the snapshot could not see")
	}
	if s.snapshotAfter(time.Minute); !s.confirms(string(key), b) {
		t.Error("not confirmed after the next snapshot")
	}
}

func TestLateArrivalsShareJournalWrites(t *testing.T) {
	s := newSnapshotted(t)
	s.disk.order = nil
	for i := range 1000 { // newest first is the worst order
		s.learn(fmt.Sprint("key", i), s.ago(time.Minute+time.Duration(i)*time.Second))
	}
	writes := len(slices.DeleteFunc(slices.Clone(s.disk.order), func(n string) bool { return n != "arrivals/0" }))
	if writes == 0 || writes > 30 || !s.disk.stagedBefore("arrivals/0", "key0") {
		t.Errorf("%d journal writes, in the order %q", writes, s.disk.order[:3])
	}
}
