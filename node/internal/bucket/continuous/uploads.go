package continuous

import (
	"hash/maphash"
	"sync"

	"kai/node/internal/base/ring"
	"kai/node/record"
)

const (
	// UploadsBytes bounds the memory of Uploads. It holds about 400,000 keys.
	UploadsBytes = 32 << 20
	// uploadBytes is the memory of an upload, and of an ownObject that no other one shares.
	uploadBytes = 56 + 24
	// uploadWays is the number of places that a key can have in the table.
	uploadWays = 4
)

// Uploads remembers which large values this node has put into the log, and which later states have the same values.
// It is a cache: a key that it lacks is uploaded with its value. It is safe for concurrent use.
type Uploads struct {
	seed maphash.Seed
	size int

	mu   sync.Mutex
	sets [][uploadWays]upload // nil until the first value is noted
}

// upload says that a key's state at ballot current has the value of its state at ballot uploaded, which is in object.
type upload struct {
	// A client can make hashes collide, but not fingerprints, whose seed it does not know.
	hash, fingerprint uint64
	uploaded, current record.Ballot
	object            *ownObject
}

// NewUploads returns a table that takes about so many bytes.
func NewUploads(bytes int64) *Uploads {
	return &Uploads{seed: maphash.MakeSeed(), size: int(max(1, bytes/uploadBytes/uploadWays))}
}

// Touched implements replica.Options.Touched.
func (u *Uploads) Touched(hash uint64, key []byte, from, to record.Ballot) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if e := u.entry(hash, key); e != nil && e.current == from {
		e.current = to
	}
}

// touchedFrom returns the upload whose value the key's state at a ballot has, if only touches have led to that state.
func (u *Uploads) touchedFrom(key []byte, b record.Ballot) (_ upload, ok bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if e := u.entry(ring.Hash(key), key); e != nil && e.current == b && e.uploaded != b {
		return *e, true
	}
	return upload{}, false
}

// note records that an object has the key's state at a ballot with its value. It evicts the key that has changed least
// recently.
func (u *Uploads) note(key []byte, b record.Ballot, object *ownObject) {
	hash := ring.Hash(key)
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.sets == nil {
		u.sets = make([][uploadWays]upload, u.size)
	}
	e := u.entry(hash, key)
	if e == nil {
		set := &u.sets[hash%uint64(u.size)]
		e = &set[0]
		for i := range set {
			if set[i].current.Stamp < e.current.Stamp {
				e = &set[i]
			}
		}
	} else if b.Less(e.current) { // a touch has followed the read, and the next round can still use the entry
		return
	}
	*e = upload{hash, maphash.Bytes(u.seed, key), b, b, object}
}

// entry returns nil if the table lacks the key. The caller holds mu.
func (u *Uploads) entry(hash uint64, key []byte) *upload {
	if u.sets == nil {
		return nil
	}
	set := &u.sets[hash%uint64(u.size)]
	for i := range set {
		if set[i].hash == hash && set[i].fingerprint == maphash.Bytes(u.seed, key) {
			return &set[i]
		}
	}
	return nil
}
