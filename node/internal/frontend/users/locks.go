package users

import (
	"sync"
	"time"
)

// MaxLocks is how many keys a user may create on one node beyond its storage limit.
const MaxLocks = 10_000

// Locks remembers the keys that a user has created at its storage limit, in a ring of MaxLocks slots. A slot gets a
// new key only once a read has found the previous one gone. Trusting a deletion or an expiry would bound nothing: the
// first may fail, and a touch through another node extends the second.
type Locks struct {
	mu    sync.Mutex
	slots []lockSlot
	next  int
}

type lockSlot struct {
	key       string
	claimedAt time.Time
}

// Claim returns the slot that was claimed longest ago, and its key, which is empty if it has none. It reports false if
// that was less than settle ago, because the key's write may then still be under way.
func (l *Locks) Claim(settle time.Duration) (slot int, key string, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if slot = l.next; slot == len(l.slots) {
		l.slots = append(l.slots, lockSlot{})
	} else if time.Since(l.slots[slot].claimedAt) < settle {
		return 0, "", false
	}
	l.slots[slot].claimedAt, l.next = time.Now(), (slot+1)%MaxLocks
	return slot, l.slots[slot].key, true
}

// Assign gives a claimed slot to key.
func (l *Locks) Assign(slot int, key []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.slots[slot] = lockSlot{string(key), time.Now()}
}
