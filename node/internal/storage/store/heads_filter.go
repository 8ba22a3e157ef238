package store

import (
	"bytes"
	"errors"
	"iter"
)

// The filter of heads proves that the table lacks a key, so that a new key costs no lookup. It is a counting Bloom
// filter with counters of four bits. A key has three of them in one word, and a counter that is full stays full.
//
// It covers the table keys below heads.covered. The applier extends that range in step with the lookups that the filter
// would have saved, so a store that gets no new keys scans nothing.

const (
	// filterShare is the fraction of the memory of heads that the filter takes.
	filterShare = 8
	filterWord  = 8 // bytes
	fullCounter = 15
	// uselessLoad is the number of keys for each word from which half of the absent keys would need a lookup anyway.
	uselessLoad = 8
	// One lookup costs as much as a scan of rowsPerLookup rows. extendBytes bounds the scan for which a batch waits.
	rowsPerLookup = 16
	extendBytes   = 2 << 20
)

// counters yields the byte and the shift of each counter of a key. The caller holds mu.
func (sh *headShard) counters(hash uint64) iter.Seq2[*byte, uint] {
	return func(yield func(*byte, uint) bool) {
		mixed := (hash ^ hash>>29) * 0x9e3779b97f4a7c15 // the hash's own bits have chosen the partition and the shard
		word := sh.filter[(mixed>>32)*uint64(len(sh.filter)/filterWord)>>32*filterWord:]
		for _, n := range [...]uint{uint(mixed >> 20 & 15), uint(mixed >> 24 & 15), uint(mixed >> 28 & 15)} {
			if !yield(&word[n/2], n%2*4) {
				return
			}
		}
	}
}

func (h *heads) covers(tableKey []byte) bool { return bytes.Compare(tableKey, *h.covered.Load()) < 0 }

// lacks reports whether the table certainly has no row of a key. The caller holds the mutex of sh, its shard.
func (h *heads) lacks(sh *headShard, hash uint64, tableKey []byte) bool {
	if sh.filter == nil || !h.covers(tableKey) {
		return false
	}
	for counter, shift := range sh.counters(hash) {
		if *counter>>shift&fullCounter == 0 {
			return true
		}
	}
	return false
}

// count adds a row to the filter, or removes one that it has. The caller holds Store.applyMu.
func (h *heads) count(tableKey []byte, change int) {
	sh, e := h.locate(tableKey)
	if sh == nil {
		return
	}
	h.counted += change
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.filter == nil {
		return
	}
	for counter, shift := range sh.counters(e.hash) {
		if *counter>>shift&fullCounter != fullCounter {
			*counter += byte(change << shift)
		}
	}
}

// willWrite precedes the write of a row. existed says that the table certainly has its key. The caller holds
// Store.applyMu.
func (h *heads) willWrite(r Row, existed bool) {
	switch {
	case r.Delete != existed: // a row is replaced, or none is deleted
	case !h.covers(r.Key):
		if !existed {
			h.missed++
		}
	case existed:
		h.count(r.Key, -1)
	default:
		h.count(r.Key, 1)
	}
}

// extendFilter counts further rows of the table, after a batch. The caller holds Store.applyMu.
func (h *heads) extendFilter(table Table) {
	rows, size := rowsPerLookup*h.missed, 0
	if h.missed = 0; rows == 0 || !h.inUse() || h.counted >= uselessLoad*h.filterWords {
		return
	}
	next, end := bytes.Clone(*h.covered.Load()), []byte{spaceRecord + 1}
	err := table.Scan(*h.covered.Load(), end, func(key, value []byte) error {
		h.count(key, 1)
		next = append(append(next[:0], key...), 0) // the least key behind it
		if rows, size = rows-1, size+len(key)+len(value); rows == 0 || size >= extendBytes {
			return errEnough
		}
		return nil
	})
	switch {
	case err == nil:
		h.covered.Store(&end)
	case errors.Is(err, errEnough):
		h.covered.Store(&next)
	default: // the rows before the error may be incomplete, and would be counted again
		h.counted = uselessLoad * h.filterWords * 2
	}
}
