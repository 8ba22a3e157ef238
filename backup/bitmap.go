package backup

import (
	"iter"
	"math/bits"
)

// Bitmap is a set of partitions that takes one bit for each. Its JSON is that of a PartitionSet.
type Bitmap []byte

// BitmapOf returns the set of the given partitions.
func BitmapOf(partitions ...int) Bitmap {
	b := Bitmap{}
	for _, p := range partitions {
		b.Add(p)
	}
	return b
}

// Add inserts a partition.
func (b *Bitmap) Add(p int) {
	for len(*b) <= p/8 {
		*b = append(*b, 0)
	}
	(*b)[p/8] |= 1 << (p % 8)
}

// Has reports whether the set contains a partition.
func (b Bitmap) Has(p int) bool { return p/8 < len(b) && b[p/8]&(1<<(p%8)) != 0 }

// All yields the partitions in ascending order.
func (b Bitmap) All() iter.Seq[int] {
	return func(yield func(int) bool) {
		for i, rest := range b {
			for ; rest != 0; rest &= rest - 1 {
				if !yield(8*i + bits.TrailingZeros8(rest)) {
					return
				}
			}
		}
	}
}
