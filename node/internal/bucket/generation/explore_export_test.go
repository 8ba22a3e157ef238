package generation

import "kai/backup"

// This file gives the exploration what it needs to carry a State and a Memory from one call to the next.

// Through returns the same state with another handle of its bucket.
func Through(s State, b *backup.Bucket) State {
	s.bucket = b
	return s
}

// Verified reports whether Own.Open would skip its verification.
func (m *Memory) Verified() bool { return m.verified.Load() != nil }
