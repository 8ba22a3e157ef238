package basefile

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"
)

// The keys share prefixes, end in zeros like the padding of a short head, and differ only after the head.
func TestSortOrdersByKeyAndThenByArrival(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 500 {
		var w Writer
		prefix := bytes.Repeat([]byte{'k'}, r.IntN(12))
		for range r.IntN(60) {
			at := len(w.buf)
			w.buf = append(w.buf, prefix...)
			for range r.IntN(12) {
				w.buf = append(w.buf, []byte{0, 0, 0, 1, 255}[r.IntN(5)])
			}
			w.spans = append(w.spans, span{key: int32(at), enc: int32(len(w.buf)), end: int32(len(w.buf) + 1)})
			w.buf = append(w.buf, 'v')
		}
		want := slices.Clone(w.spans)
		slices.SortStableFunc(want, func(a, b span) int { return bytes.Compare(w.key(a), w.key(b)) })
		w.sort()
		if !slices.EqualFunc(w.spans, want, func(a, b span) bool { return a.key == b.key }) {
			t.Fatalf("the order is %v, want %v", w.spans, want)
		}
	}
}
