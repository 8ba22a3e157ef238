package secure

import (
	"crypto/sha256"
	"crypto/subtle"
	"fmt"
	"slices"
)

// Digest stands for a password or token in comparisons. All digests have one length, so comparing them reveals
// neither a secret's contents nor its length.
type Digest [sha256.Size]byte

// DigestOf returns the digest of a secret.
func DigestOf(secret []byte) Digest { return sha256.Sum256(secret) }

// DigestOfSet returns a digest that depends on neither the order nor the repetition of its elements.
func DigestOfSet(elements []string) Digest {
	return DigestOf(fmt.Appendf(nil, "%+q", slices.Compact(slices.Sorted(slices.Values(elements)))))
}

// Equal compares in constant time.
func (d Digest) Equal(other Digest) bool { return subtle.ConstantTimeCompare(d[:], other[:]) == 1 }

// Index returns the position of d in list, or -1. It compares every element.
func (d Digest) Index(list []Digest) int {
	found := -1
	for i := range list {
		found = subtle.ConstantTimeSelect(subtle.ConstantTimeCompare(d[:], list[i][:]), i, found)
	}
	return found
}
