package store

// freedSlot is the part of a blob file that one bit of a freedSet stands for. No two entries of this size or more begin
// in the same slot.
const freedSlot = 512

// freedSet has the entries of a file whose pointers this run has replaced. It spares the collector their lookups.
type freedSet []uint64

func (s *freedSet) add(offset uint32, size int64) {
	if size < freedSlot {
		return
	}
	slot := int(offset / freedSlot)
	if missing := slot/64 + 1 - len(*s); missing > 0 {
		*s = append(*s, make([]uint64, missing)...)
	}
	(*s)[slot/64] |= 1 << (slot % 64)
}

func (s freedSet) has(offset uint32, size int64) bool {
	slot := int(offset / freedSlot)
	return size >= freedSlot && slot/64 < len(s) && s[slot/64]&(1<<(slot%64)) != 0
}

// noteReplaced adds an entry to its file's set. The caller holds Store.applyMu until the table has the new row, so the
// collector cannot act on it before.
func (b *blobs) noteReplaced(key []byte, p pointer) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if f := b.files[p.file]; f != nil {
		f.freed.add(p.offset, p.entrySize(key))
	}
}
