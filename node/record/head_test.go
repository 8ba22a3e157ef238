package record

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestHeadCarriesTheChecksumOfItsValue(t *testing.T) {
	key, random := []byte("key"), rand.NewChaCha8([32]byte{})
	for _, size := range []int{0, 1, 2, 7, 255, 256, 4097, 100_003, 1 << 20} {
		r := Record{Kind: Value, Version: 5, CAS: 5, Value: make([]byte, size)}
		_, _ = random.Read(r.Value)
		old := Append(nil, key, &r)
		old = old[:HeadLen(old)]

		r.Ballot, r.Expiry, r.Era, r.Marks = Ballot{Epoch: 1, Stamp: 9}, 77, 3, Claimed
		r.Succeed(8, 0, nil)
		head := AppendHead([]byte("kept"), key, &r, old, size)[4:]
		if !bytes.Equal(slices.Concat(head, r.Value), Append(nil, key, &r)) {
			t.Errorf("%d bytes: the head and the value are not the record", size)
		}
		if !KeepsValue(key, head, old, size) || KeepsValue(key, head, old, size+1) {
			t.Errorf("%d bytes: the head must fit exactly this length", size)
		}
		for i := range head {
			damaged := slices.Clone(head)
			damaged[i] ^= 4
			if KeepsValue(key, damaged, old, size) || KeepsValue(key, head[:i], old, size) {
				t.Errorf("%d bytes: damage at offset %d passes", size, i)
			}
		}
	}
}
