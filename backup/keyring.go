package backup

import (
	"cmp"
	"fmt"
	"slices"
)

// NewKeyRing returns the first of several keys, linked to the others. The first encrypts and signs; all of them
// decrypt and verify. Repeated keys are ignored. Without keys it returns nil.
func NewKeyRing(raws ...[]byte) (*Key, error) {
	var keys []*Key
	for _, raw := range raws {
		k, err := NewKey(raw)
		if err != nil {
			return nil, err
		}
		if k != nil {
			keys = append(keys, k)
		}
	}
	return link(keys), nil
}

// link returns a ring of copies of keys, without repetitions.
func link(keys []*Key) (first *Key) {
	tail := &first
	for _, k := range keys {
		if !first.Has(k.id) {
			c := *k
			c.next = nil
			*tail, tail = &c, &c.next
		}
	}
	return first
}

// IDs returns the IDs of the ring's keys, in order.
func (k *Key) IDs() (ids []string) {
	for ; k != nil; k = k.next {
		ids = append(ids, k.id)
	}
	return ids
}

// Has reports whether the ring holds the key with that ID.
func (k *Key) Has(id string) bool { return k.find(id) != nil }

// Writes reports whether the ring can write a snapshot with that key ID. Only the nil ring writes unencrypted ones.
func (k *Key) Writes(id string) bool { return k.Has(id) || k == nil && id == "" }

func (k *Key) find(id string) *Key {
	for k != nil && k.id != id {
		k = k.next
	}
	return k
}

// WithKey returns the same bucket with the named key moved to the front of its ring, if the ring holds it.
func (b *Bucket) WithKey(id string) *Bucket {
	first := b.Key.find(id)
	if first == nil || first == b.Key {
		return b
	}
	var keys []*Key
	for k := b.Key; k != nil; k = k.next {
		keys = append(keys, k)
	}
	c := *b
	c.Key = link(slices.Insert(keys, 0, first))
	return &c
}

// missingKey is the error for an object that is encrypted with a key outside the ring.
func (k *Key) missingKey(what, id string) error {
	if k == nil || k.next == nil {
		return fmt.Errorf("%w: %s is encrypted with key %s, but the configured key is %s: add that key to "+
			"KAI_BACKUP_KEY", ErrKey, what, id, cmp.Or(k.ID(), "none"))
	}
	return fmt.Errorf("%w: %s is encrypted with key %s, but the configured keys are %v: add that key to "+
		"KAI_BACKUP_KEY", ErrKey, what, id, k.IDs())
}
