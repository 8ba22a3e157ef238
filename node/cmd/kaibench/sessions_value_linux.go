package main

import (
	"bytes"
	"compress/flate"
	"math/rand/v2"
	"strconv"
	"strings"
)

// A session's value has from smallestSession to largestSession bytes. Small ones are more common: the median is 2.2 kB.
const (
	smallestSession, largestSession = 200, 8000
	meanSession                     = smallestSession + (largestSession-smallestSession)/3
	// sessionKeyLen is that of "sess:" and 32 hexadecimal digits.
	sessionKeyLen = 37
	// sessionBytes is the mean size of a session as Kai stores it: its key, a header of 44 bytes, and its value.
	sessionBytes = sessionKeyLen + 44 + meanSession
)

func drawSessionSize(rng *rand.Rand) int {
	u := rng.Float64()
	return smallestSession + int(u*u*(largestSession-smallestSession))
}

var productWords = strings.Fields(`black blue green grey red white large medium small cotton leather linen steel wool
	bag belt boots cable chair coat desk gloves jacket kettle lamp mug scarf shelf shirt socks towel watch`)

// appendSessionValue appends size bytes that compress like serialized application state: JSON whose field names repeat,
// and whose tokens and numbers are random. The value starts with its key, so that a get can be verified. Each value is
// generated anew, because slices of one buffer would compress against each other in a backup.
func appendSessionValue(dst []byte, rng *rand.Rand, key []byte, size int) []byte {
	end := len(dst) + size
	number := func(before string, v uint64, base int) { dst = strconv.AppendUint(append(dst, before...), v, base) }
	word := func(before string) {
		dst = append(append(dst, before...), productWords[rng.IntN(len(productWords))]...)
	}
	dst = append(dst, key...)
	number(`{"user_id":`, rng.Uint64N(1e8), 10)
	number(`,"csrf_token":"`, rng.Uint64(), 36)
	number("", rng.Uint64(), 36)
	dst = append(dst, `","items":[`...)
	for len(dst) < end {
		number(`{"id":"`, rng.Uint64(), 16)
		word(`","name":"`)
		word(" ")
		word(" ")
		number(`","url":"/products/`, rng.Uint64N(1e6), 10)
		number(`","quantity":`, 1+rng.Uint64N(5), 10)
		number(`,"price":`, rng.Uint64N(1e5), 10)
		number(`,"viewed_at":`, 1.8e9+rng.Uint64N(1e6), 10)
		dst = append(dst, "},"...)
	}
	return dst[:end]
}

// sessionCompression returns the share of their size that values keep when DEFLATE compresses each of them alone.
func sessionCompression() float64 {
	var packed bytes.Buffer
	rng, total := rand.New(rand.NewPCG(1, 1)), 0
	w, _ := flate.NewWriter(&packed, flate.DefaultCompression) // the level is valid, and a buffer does not fail
	for range 200 {
		s := session{id: [2]uint64{rng.Uint64(), rng.Uint64()}, size: drawSessionSize(rng)}
		w.Reset(&packed)
		_, _ = w.Write(appendSessionValue(nil, rng, s.appendKey(nil), s.size))
		_ = w.Close()
		total += s.size
	}
	return float64(packed.Len()) / float64(total)
}
