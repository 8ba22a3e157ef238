package datactl

import (
	"slices"
	"time"
)

const (
	// expirySlack is the largest difference in seconds between two expiry times that count as the same. Each server
	// rounds to seconds, once for the copy and once for the comparison.
	expirySlack = 5
	// recentStates is how many of a key's last states on one side the other side is compared with.
	recentStates = 32
)

// Kind says how a key differs.
type Kind string

// The kinds of difference.
const (
	same Kind = ""
	// Missing means that only memcached has the key, and Extra that only the cluster has it.
	Missing     Kind = "missing"
	Extra       Kind = "extra"
	OtherValue  Kind = "value"
	OtherFlags  Kind = "flags"
	OtherExpiry Kind = "expiry"
	// Ambiguous means that two memcached servers have different records under the key.
	Ambiguous Kind = "ambiguous"
	// Changing means that the key was written all the time, and was never seen to match.
	Changing Kind = "changing"
	// Misplaced means that the proxy looks for the key on another memcached server.
	Misplaced Kind = "misplaced"
)

// differenceOf compares a key's state in memcached with that of its copy. A record that is about to expire matches an
// absent one, because the two sides do not expire at the same instant.
func differenceOf(original, copied state) Kind {
	lasts := func(s state) bool {
		return s.exists() && (s.expires == 0 || s.expires > time.Now().Unix()+expirySlack)
	}
	switch {
	case !copied.exists() && lasts(original):
		return Missing
	case !original.exists() && lasts(copied):
		return Extra
	case !original.exists() || !copied.exists():
		return same
	case original.digest != copied.digest:
		return OtherValue
	case original.flags != copied.flags:
		return OtherFlags
	case copied.shortens(original.expires):
		return same
	case max(original.expires-copied.expires, copied.expires-original.expires) > expirySlack:
		return OtherExpiry
	}
	return same
}

// original is the state of a key in all memcached servers together.
type original struct {
	state
	source    int // the index of the server that has state
	ambiguous bool
}

// add includes the state of one more server.
func (o *original) add(source int, s state) {
	switch {
	case !o.exists():
		o.state, o.source = s, source
	case s.exists() && differenceOf(o.state, s) != same:
		o.ambiguous = true
	}
}

func (o original) compare(copied state) Kind {
	if o.ambiguous {
		return Ambiguous
	}
	return differenceOf(o.state, copied)
}

// suspect is a key that has not matched yet.
type suspect struct {
	key []byte
	// originals are the last states in memcached, and copies those in the cluster, oldest first.
	originals []original
	copies    []state
	// changed is when either side was last seen to have a new version.
	changed time.Time
	kind    Kind
}

func (s *suspect) lastCopy() state { return s.copies[len(s.copies)-1] }

// matches records a read of memcached and a following read of the cluster. It reports whether one side has been seen
// with a state that the other had during the comparison. No more can be asked of a key that is written all the time,
// because the side that is not in charge is always behind.
func (s *suspect) matches(o original, copied state) bool {
	if slices.ContainsFunc(s.copies, func(earlier state) bool { return o.compare(earlier) == same }) {
		return true
	}
	first := len(s.originals) == 0
	if first || o.token != s.originals[len(s.originals)-1].token || copied.token != s.lastCopy().token {
		s.changed = time.Now()
	}
	oldest := max(0, len(s.originals)+1-recentStates)
	s.originals = append(s.originals[oldest:], o)
	s.copies = append(s.copies[oldest:], copied)
	s.kind = o.compare(copied)
	return slices.ContainsFunc(s.originals, func(o original) bool { return o.compare(copied) == same })
}
