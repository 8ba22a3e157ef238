package store

import (
	"time"

	"kai/node/record"
)

// stragglerShare is the part of a file that is not worth waiting for. A few records of each purge need another attempt.
const stragglerShare = 16

// purgeWait is how long a purge counts as under way in a file after it has removed a record from it.
const purgeWait = 5 * time.Minute

// expiries says when the records that this run has put into a file expire. It is only advice to the collector.
type expiries struct {
	began   time.Time // zero for a file of an earlier run
	purged  time.Time // when one of them was last purged
	last    uint32    // the latest expiry time
	lasting int64     // bytes of the records without one
}

// note accounts for a record, given its head and its length.
func (e *expiries) note(head []byte, length uint32) {
	if _, at := record.Dead(head, 0); at == 0 {
		e.lasting += int64(length)
	} else {
		e.last = max(e.last, at)
	}
}

func (e *expiries) merge(other expiries) {
	e.last, e.lasting = max(e.last, other.last), e.lasting+other.lasting
}

// emptiesSoon reports whether f is being purged, and most of its live bytes have expired, or will within a quarter of
// its age. Moving them would be wasted. The caller holds blobs.mu.
func (f *blobFile) emptiesSoon(now time.Time) bool {
	e := &f.expiries
	left := time.Unix(int64(e.last), 0).Sub(now)
	expiring := !e.began.IsZero() && f.live > max(2*e.lasting, f.size/stragglerShare)
	return expiring && left < now.Sub(e.began)/4 && now.Sub(e.purged) < purgeWait
}

// notePurged notes that a record of a file is being purged.
func (b *blobs) notePurged(id uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if f := b.files[id]; f != nil {
		f.expiries.purged = time.Now()
	}
}
