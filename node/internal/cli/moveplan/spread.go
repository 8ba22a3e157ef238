package moveplan

import "math"

// minSample is the number of keys below which a Spread concludes nothing.
const minSample = 40

// Spread detects that the application uses a server that the plan omits. Reading the known keys does not show that,
// because most hashes leave them where they are. But the omitted server has taken a particular part of the keys.
//
// For each key, hashes.lua reports an affinity: how firmly the key belongs to its source. With all servers, affinities
// are uniform. An omitted server has taken the keys of low affinity, which raises the mean of the others.
// libmemcached takes a remainder instead. Its affinity is the hash, and those on one server differ by multiples of the
// true number of servers.
type Spread struct {
	Plan      Plan
	keys, sum float64
	last      map[int]uint32
	divisor   uint32 // the greatest common one of the differences within a source
}

// Add counts a key that is on the source that the proxy has chosen.
func (s *Spread) Add(source int, affinity uint32) {
	if s.last == nil {
		s.last = map[int]uint32{}
	}
	if last, found := s.last[source]; found {
		for rest := max(last, affinity) - min(last, affinity); rest != 0; {
			s.divisor, rest = rest, s.divisor%rest
		}
		s.keys++
		s.sum += float64(affinity) / (1 << 32)
	}
	s.last[source] = affinity
}

// OmitsSource reports whether the keys have been spread over more servers than the plan has.
func (s *Spread) OmitsSource() bool {
	sources := float64(len(s.Plan.Sources))
	switch {
	case s.keys < minSample:
		return false
	case s.Plan.Library == libmemcached:
		return float64(s.divisor) > sources
	}
	// The excess must be six standard errors, and too large for a weakness of the hash. One omitted server causes
	// about twice the second bound, or more.
	return s.sum/s.keys-0.5 > max(6/math.Sqrt(12*s.keys), 1/(16*sources))
}
