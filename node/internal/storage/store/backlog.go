package store

// Backlogged reports that the table is so far behind the log that commits are using Options.HeadroomBytes. Bulk
// writers should wait, so that small writes and those in flight are still committed without delay. It does not block.
func (s *Store) Backlogged() bool {
	// A full or failed store refuses writes at once, which is better than a wait that cannot end.
	return s.backlogged.Load() && !s.noSpace.Load() && s.failed() == nil
}

// addFinished changes the bytes of finished chunks. The caller holds liveMu.
func (s *Store) addFinished(bytes int64) {
	s.finishedBytes += bytes
	s.backlogged.Store(s.finishedBytes >= s.opts.OverlayBytes)
}
