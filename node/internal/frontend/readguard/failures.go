package readguard

import (
	"encoding/binary"
	"time"
)

const (
	// maxFailures bounds the log. With its index, a full one takes about 10 MiB.
	maxFailures = 1 << 17
	// logEvery is how often the failures of one key are logged, and so sent to other nodes.
	logEvery = 2 * time.Second
	// transit is how much later than its true time a failure may be dated on another node.
	transit = time.Second
)

// failure is a failed read of a key by a user. Both are hashes.
type failure struct {
	key  uint64
	at   time.Duration
	user uint32
	own  bool // it happened on this node
}

// anyKey stands for all keys, for the clients of one user.
func anyKey(user uint32) uint64 { return uint64(user) }

// droppedKey stands for a key, for the connections that are opened after the failure.
func droppedKey(key uint64) uint64 { return ^key }

// failures is a log of the failed reads within the Window, with an index by key. Entries have consecutive numbers.
type failures struct {
	log    []failure
	first  uint64 // the number of log[0]
	index  map[uint64]latest
	byUser map[uint32]int // the number of entries
}

// latest is what the index knows of a key.
type latest struct {
	at    time.Duration
	since time.Duration // its first failure
	// quietUntil is the time before which the key's next failure on this node is not logged.
	quietUntil time.Duration
	entry      uint64 // the number of its newest entry
}

// end returns the number of the next entry.
func (f *failures) end() uint64 { return f.first + uint64(len(f.log)) }

// add records a failure. The log gets it unless it has a close enough one. A user may have as many entries as the log
// has left, so that there is always room for the others. Its further failures are those of anyKey.
func (f *failures) add(e failure) {
	if f.byUser[e.user] >= maxFailures-len(f.log) {
		e.key = anyKey(e.user)
	}
	l, known := f.index[e.key]
	if !known || e.at < l.since {
		l.since = e.at
		if known {
			f.index[e.key] = l
		}
	}
	if known && !e.own && e.at < l.at+logEvery/2 {
		return // another node repeats what this one knows
	}
	if known && e.own && e.at < l.quietUntil {
		l.at = e.at
		f.index[e.key] = l
		return
	}
	if f.index == nil {
		f.index, f.byUser = map[uint64]latest{}, map[uint32]int{}
	}
	l.at, l.entry = e.at, f.end()
	if e.own {
		l.quietUntil = e.at + logEvery
	}
	f.log, f.index[e.key] = append(f.log, e), l
	f.byUser[e.user]++
}

// expire removes the entries whose window has ended, and frees the memory after the last.
func (f *failures) expire(now time.Duration) {
	for ; len(f.log) > 0 && f.log[0].at+logEvery+Window <= now; f.log, f.first = f.log[1:], f.first+1 {
		e := f.log[0]
		if f.index[e.key].entry == f.first {
			delete(f.index, e.key)
		}
		f.byUser[e.user]--
	}
	if len(f.log) == 0 {
		*f = failures{first: f.first}
	}
}

// last returns the latest time at which a read of the key may have failed, and whether that is within the Window. user
// is the one who asks, on a connection that was opened at the given time.
func (f *failures) last(user uint32, key uint64, opened, now time.Duration) (at time.Duration, failed bool) {
	at = max(f.index[key].at, f.index[anyKey(user)].at)
	if dropped := f.index[droppedKey(key)]; opened >= dropped.since-transit {
		at = max(at, dropped.at)
	}
	return at, at != 0 && now < at+Window
}

const (
	entryBytes = 14
	// pageSize keeps a page below query.MaxQuestion.
	pageSize = 800
)

// page is a part of a log on its way to another node. Its times are relative, because the nodes' clocks are unrelated.
type page struct {
	// Entries has the key (8 bytes), the user (4) and the age in milliseconds (2) of each failure.
	Entries []byte `json:"entries,omitempty"`
	// Next is the number of the entry after the page, and More reports that there is one.
	Next uint64 `json:"next"`
	More bool   `json:"more,omitempty"`
}

// page returns the entries from the given number on, or only this node's own.
func (f *failures) page(from uint64, onlyOwn bool, now time.Duration) page {
	p := page{Next: min(max(from, f.first), f.end())}
	for ; p.Next < f.end() && len(p.Entries) < pageSize*entryBytes; p.Next++ {
		if e := f.log[p.Next-f.first]; (e.own || !onlyOwn) && now-e.at < Window {
			p.Entries = binary.BigEndian.AppendUint64(p.Entries, e.key)
			p.Entries = binary.BigEndian.AppendUint32(p.Entries, e.user)
			p.Entries = binary.BigEndian.AppendUint16(p.Entries, uint16((now-e.at)/time.Millisecond))
		}
	}
	p.More = p.Next < f.end()
	return p
}

// merge adds another node's page, and returns the time of its latest failure.
func (f *failures) merge(p page, now time.Duration) (latest time.Duration) {
	for b := p.Entries; len(b) >= entryBytes; b = b[entryBytes:] {
		at := now - time.Duration(binary.BigEndian.Uint16(b[12:]))*time.Millisecond
		f.add(failure{key: binary.BigEndian.Uint64(b), user: binary.BigEndian.Uint32(b[8:]), at: at})
		latest = max(latest, at)
	}
	return latest
}
