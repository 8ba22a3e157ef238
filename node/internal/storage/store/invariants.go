package store

import "kai/node/internal/base/invariant"

// These functions assert the invariants of DESIGN.md in simulator builds. They read neither the disk nor the table.

// checkBatch asserts that b starts with its mark, and that its entries are acknowledged in the order of the log.
func checkBatch(b *batch) {
	previous := refOf(b.mark.chunk, b.mark.from)
	for _, it := range b.items {
		invariant.Check(previous < it.ref, "store: a batch is not in the order of the log")
		previous = it.ref
	}
}

// checkRun precedes the write of r to the log.
func (s *Store) checkRun(r *run) {
	at := position{r.seg.seq, uint32(r.off)}
	if at != s.written {
		invariant.Check(at == position{s.written.segment + 1, segmentHeaderLen}, "store: the log has a gap")
		invariant.Check(s.durable == s.written, "store: a segment is written before the previous one is durable")
	}
	for rest := r.chunk.buf[r.from:r.to]; len(rest) > 0; {
		e, n, ok := parseEntry(rest, r.seg.seed, at.offset)
		invariant.Check(ok, "store: an entry would not validate at its place in the log")
		if !ok {
			return
		}
		fits := int64(at.offset)+int64(n)+endLen <= r.seg.size || e.kind == kindEnd
		invariant.Check(fits || at.offset <= segmentHeaderLen+markLen, "store: a later entry extends a segment")
		invariant.Check(e.kind != kindMark || !s.durable.less(positionOf(e.value)), "store: a mark claims too much")
		rest = rest[n:]
		at.offset += uint32(n)
	}
}

// checkPublish precedes the acknowledgement of b.
func (s *Store) checkPublish(b *batch) {
	mayWait := s.opts.Interval && !b.meta
	invariant.Check(mayWait || s.durable == s.written, "store: a write is acknowledged before it is durable")
}

// checkApply asserts that the table takes the log in order, and never gets ahead of its durable part.
func (s *Store) checkApply(chunks []*chunk) {
	s.liveMu.Lock()
	defer s.liveMu.Unlock()
	for i, c := range chunks {
		invariant.Check(c == s.live[i] && c.id >= s.appliedID.Load(), "store: the table takes the log out of order")
		invariant.Check(c.finished && !s.synced.less(c.end), "store: the table gets ahead of the log")
	}
}

// checkFill asserts that the cache does not go back in time, before it takes the table's row for want. sh is locked.
func (s *Store) checkFill(sh *shard, want *entry) {
	_, r := sh.newest(s.window, want)
	invariant.Check(r == noRef, "store: the cache takes a row that the overlay supersedes")
}

// checkPointers asserts the rules of blob files for rows that are about to be applied. The caller holds mu.
func (b *blobs) checkPointers(rows []Row) {
	invariant.Check(!b.writer.dirty, "store: the table is written before the blob file is synced")
	rowDeleted := false
	for _, r := range rows {
		rowDeleted = rowDeleted || r.Key[0] == spaceBlob && r.Delete
		if r.Key[0] != spaceRecord || !isPointer(r.Value) {
			continue
		}
		p, err := parsePointer(r.Key, r.Value)
		f := b.files[p.file]
		inFile := err == nil && f != nil && !f.retired && int64(p.offset)+p.entrySize(r.Key) <= f.size
		invariant.Check(inFile, "store: a pointer leads outside the synced blob files")
		invariant.Check(!rowDeleted, "store: a blob file's row is deleted before the new pointers are written")
	}
}
