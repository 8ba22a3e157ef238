package store

import (
	"slices"
	"time"

	"kai/node/internal/base/invariant"
)

// applyLoop moves finished chunks from the overlay into the table. After stop, all of them.
func (s *Store) applyLoop(stop <-chan struct{}) {
	for {
		select {
		case <-s.applyWake:
			for s.applySome(s.applyFrom()) {
			}
		case <-s.abort:
			return
		case <-stop:
			s.finishLast()
			for s.applySome(1) {
			}
			return
		}
	}
}

// finishLast finishes the newest chunk; nothing will be staged any more.
func (s *Store) finishLast() {
	s.liveMu.Lock()
	defer s.liveMu.Unlock()
	if n := len(s.live); n > 0 {
		s.finish(s.live[n-1])
	}
}

// flush has the applier take all that is in the overlay now, without waiting for more.
func (s *Store) flush() {
	s.liveMu.Lock()
	if n := len(s.live); n > 0 {
		s.flushID.Store(s.live[n-1].id + 1)
	}
	s.liveMu.Unlock()
	signal(s.wake) // for hasten
}

// unapplied returns the bytes of the entries in the overlay.
func (s *Store) unapplied() (n int64) {
	s.liveMu.Lock()
	defer s.liveMu.Unlock()
	for _, c := range s.live {
		n += c.published.Load()
	}
	return n
}

// hurried reports whether the overlay holds entries that must not wait for it to fill.
func (s *Store) hurried() bool {
	return s.noSpace.Load() && s.purgesWait() || s.flushID.Load() > s.appliedID.Load()
}

// applySome applies the oldest finished chunks, a batch of them, if there are least bytes.
func (s *Store) applySome(least int64) bool {
	if s.aborted() || s.failed() != nil {
		signal(s.roomWake) // the committer must look why
		return false
	}
	chunks, bytes, ready, durable := s.applicable()
	if ready < least || len(chunks) == 0 {
		return false
	}
	if !s.roomFor(bytes) {
		s.checkSpace()
		return false
	}
	if s.opts.fds.check() != nil {
		return false // keepLoop asks again
	}
	if invariant.Enabled {
		s.checkApply(chunks)
	}
	started := time.Now()
	s.liveMu.Lock()
	s.applying = chunks[len(chunks)-1].end
	s.liveMu.Unlock()
	rows := s.collect(chunks, durable)
	written := s.cacheVersions.copy() // the rows may be dropped as soon as they are in the table
	if err := s.applyLogged(rows, s.awaitTouched()); err != nil {
		if !s.aborted() {
			s.fail("write to the table", err)
		}
		signal(s.roomWake)
		return false
	}
	s.counts.applied.Add(int64(len(rows) - 2))
	s.counts.applyNanos.Add(int64(time.Since(started)))
	s.bases.noteRows(rows)
	s.drop(chunks, bytes, written)
	s.nextBatch = s.batchAfter(bytes)
	signal(s.collectWake)
	return true
}

// applicable returns the oldest chunks that may be applied and their bytes: finished, and durable in
// the log. The table must not know of more than the log: a new log begins where the table says that
// the old one ended. ready counts the bytes of all chunks that may be applied; those with ids below
// durable are durable, and nothing will be added to them.
func (s *Store) applicable() (chunks []*chunk, bytes, ready int64, durable uint64) {
	s.liveMu.Lock()
	defer s.liveMu.Unlock()
	for _, c := range s.live {
		if !c.finished || s.synced.less(c.end) {
			break
		}
		durable = c.id + 1
		ready += int64(len(c.buf))
		if bytes < max(s.nextBatch, s.applyAt()) {
			chunks, bytes = append(chunks, c), bytes+int64(len(c.buf))
		}
	}
	return chunks, bytes, ready, durable
}

// collect returns the rows that chunks bring to the table, then the tallies, and last the mark that they did.
// An entry is left out when a newer one of its key is durable in the log, where it stays until it is in
// the table itself. The rows are sorted, which keeps a partition's records together in blob files.
func (s *Store) collect(chunks []*chunk, durable uint64) []Row {
	entries := 0
	for _, c := range chunks {
		c.each(0, func(entry, ref) { entries++ })
	}
	rows, named := make([]Row, 0, entries), []Row(nil)
	for _, c := range chunks {
		c.each(0, func(e entry, r ref) {
			s.applied.follow(&e)
			sh := s.shard(e.hash)
			sh.mu.Lock()
			newest := sh.newestRef(s.window, &e)
			needed := newest == r || newest.chunk() >= durable
			needed = needed || sh.holders[r] == r // a later touch has no value of its own
			sh.mu.Unlock()
			if needed && e.kind == kindMeta {
				named = append(named, e.row())
			} else if needed {
				rows = append(rows, e.row())
			}
		})
	}
	end := chunks[len(chunks)-1].end
	named, rows = inOrder(named, func(*Row, Row) {}), inOrder(rows, joinEarlier)
	return slices.Concat(named, rows, s.applied.rows(end), []Row{appliedRow(end)})
}

// each calls fn with the published records, purges and metas of c from an offset on, in order.
func (c *chunk) each(off int, fn func(entry, ref)) {
	for end := int(c.published.Load()); off < end; {
		e, size := entryAt(c.buf[off:])
		if e.kind.ofRecord() || e.kind == kindMeta {
			e.findHash()
			fn(e, refOf(c, off))
		}
		off += size
	}
}

// drop takes applied chunks out of the overlay; their newest entries move to the cache.
func (s *Store) drop(chunks []*chunk, bytes int64, written *cacheVersions) {
	var purges int64
	for _, c := range chunks {
		c.each(0, func(e entry, r ref) {
			sh := s.shard(e.hash)
			sh.mu.Lock()
			sh.settle(&e, r, written.of(e.p).Load())
			sh.mu.Unlock()
			if e.kind == kindPurge {
				purges++
			}
		})
	}
	s.counts.purged.Add(purges)
	end := chunks[len(chunks)-1].end
	s.liveMu.Lock()
	s.live = append([]*chunk(nil), s.live[len(chunks):]...)
	s.addFinished(-bytes)
	s.appliedID.Store(chunks[len(chunks)-1].id + 1)
	s.liveMu.Unlock()
	for _, c := range chunks {
		s.window.slot(c.id).Store(nil)
		c.release()
	}
	signal(s.roomWake)
	if err := s.segments.release(s.disk, end.segment); err != nil && !s.aborted() {
		s.log.Warn("store_log_not_freed", "error", err, "fix", "check the disk: old log segments cannot be removed")
	}
}
