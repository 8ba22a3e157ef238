package continuous

import (
	"errors"
	"slices"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/record"
)

// A round leaves out a value that an earlier object of this node holds. See "Touches" in DESIGN.md.

const (
	// minOmitted is the size from which a value is worth a reference and an entry in Uploads.
	minOmitted = 512
	// maxValueAge is for how long an upload is referred to. The rest of backup.LogReach is left for the round.
	maxValueAge = backup.LogReach - 5*time.Minute
)

var errStaleReference = errors.New("a round is repeated, because it has stalled or its bucket or key has changed")

// ownObject is an object of this node. It is zero until the object is uploaded, and stays so if the round fails.
type ownObject struct {
	time   int64 // in Unix nanoseconds
	number int   // of objects that the process has uploaded before
}

// referableAfter returns the time, in Unix nanoseconds, after which this node's objects may be referred to. ok is false
// if the round uploads only whole records.
func (r *round) referableAfter() (after int64, ok bool) {
	if r.o.Uploads == nil || r.closing != nil || r.catchUp != nil || !r.o.MayOmit() {
		return 0, false
	}
	// A reference across a cut is safe, but makes the readers of that snapshot fetch objects from before it.
	now := r.o.Wall()
	cut, imminent := r.o.LatestCut()
	if imminent {
		cut = now
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return later(later(cut, r.base), later(now.Add(-maxValueAge), r.distrusted)).UnixNano(), true
}

// addStates puts states into the object, without the values that it can refer to. The caller holds r.adding.
func (r *round) addStates(p ring.Partition, read time.Time, keys, states [][]byte) {
	after, mayOmit := r.referableAfter()
	for i, key := range keys {
		head := states[i][:record.HeadLen(states[i])]
		length := len(states[i]) - len(head)
		large := mayOmit && length >= minOmitted
		if large && r.addHead(p, read, key, head, length, after) {
			continue
		}
		if r.object.Add(int(p), read, key, states[i]); large {
			r.o.Uploads.note(key, record.PeekBallot(head), r.building)
		}
	}
}

// addTouched adds the keys whose values need not even be read, and returns the rest of the batch.
func (r *round) addTouched(b batch) batch {
	if _, mayOmit := r.referableAfter(); !mayOmit {
		return b
	}
	var keys [][]byte
	var places []int // in b
	for i, key := range b.keys {
		if _, ok := r.o.Uploads.touchedFrom(key, b.ballots[i]); ok {
			keys, places = append(keys, key), append(places, i)
		}
	}
	if len(keys) == 0 {
		return b
	}
	read := r.o.Wall()
	heads, omitted := r.o.Coordinator.ChosenHeads(b.duty.p, keys)
	r.adding <- struct{}{}
	defer func() { <-r.adding }()
	after, mayOmit := r.referableAfter()
	for k, head := range slices.Backward(heads) {
		i := places[k]
		usable := mayOmit && r.failed == nil && head != nil && omitted[k] > 0 && recentEnough(head, b.ballots[i])
		if usable && r.object.Size() < r.o.ObjectBytes && r.addHead(b.duty.p, read, keys[k], head, omitted[k], after) {
			b.keys, b.ballots = slices.Delete(b.keys, i, i+1), slices.Delete(b.ballots, i, i+1)
			r.counters.records.Add(1)
		}
	}
	return b
}

// addHead adds a state without its value of length bytes, and reports false if no object after a time has that value.
func (r *round) addHead(p ring.Partition, read time.Time, key, head []byte, length int, after int64) bool {
	u, ok := r.o.Uploads.touchedFrom(key, record.PeekBallot(head))
	if !ok || u.object.time <= after {
		return false
	}
	if r.oldest == nil || u.object.time < r.oldest.time {
		r.oldest = u.object
	}
	ref := backup.ValueRef{Object: u.object.time, Ballot: u.uploaded}
	r.object.AddRecord(int(p), backup.LogRecord{Read: read, Key: key, Value: head, Ref: ref}, length)
	return true
}

// references returns the header's field for an object with the time at. It fails if they have become invalid since the
// records were added, and then does so for the rest of the round.
func (r *round) references(at time.Time) (backup.LogReferences, error) {
	if r.oldest == nil {
		return backup.LogReferences{}, nil
	}
	since := time.Unix(0, r.oldest.time).UTC()
	r.mu.Lock()
	defer r.mu.Unlock()
	if at.Sub(since) > backup.LogReach || !since.After(r.distrusted) {
		return backup.LogReferences{}, errStaleReference
	}
	return backup.LogReferences{Since: since, Objects: r.uploads - r.oldest.number}, nil
}

// noteUploaded makes an object of an ordinary round known to the audit, and lets later ones refer to it.
func (r *round) noteUploaded(o backup.LogObject, h backup.LogHeader) {
	if r.written = append(r.written, o); h.Refers() {
		r.referring = append(r.referring, backup.Period{From: h.References.Since, To: o.Time})
	}
	*r.building = ownObject{o.Time.UnixNano(), r.uploads}
	r.building, r.oldest = new(ownObject), nil
	r.uploads++
}

// distrust ends all references to the objects so far. The caller holds mu.
func (l *Log) distrust() { l.distrusted = l.objectTime }
