package store

// Backlogged reports that the table is so far behind the log that commits are using Options.HeadroomBytes. Bulk
// writers should wait, so that small writes and those in flight are still committed without delay. It does not block.
func (s *Store) Backlogged() bool {
	// A full or failed store refuses writes at once, which is better than a wait that cannot end.
	return s.backlogged.Load() && !s.noSpace.Load() && s.failed() == nil
}

// addSealed changes the bytes of sealed chunks. The caller holds liveMu.
func (s *Store) addSealed(bytes int64) {
	s.sealed += bytes
	s.backlogged.Store(s.sealed >= s.opts.OverlayBytes)
}
