package store

import "math/rand/v2"

// stagger returns a value from zero to spread that differs between stores and between the cycles of some work.
//
// Replicas get the same writes and often start together. With equal thresholds and timers they would all flush, compact
// and verify at the same moment, and no quorum could avoid the slow one.
func stagger[T ~int64](s *Store, cycle uint64, spread T) T {
	var draw rand.PCG
	draw.Seed(s.run, cycle)
	return T(draw.Uint64() % uint64(spread+1))
}
