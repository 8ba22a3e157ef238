package readguard

import (
	"encoding/binary"
	"time"
)

const (
	// maxFailures bounds the log. With its index, a full one takes about 7 MiB.
	maxFailures = 1 << 17
	// logEvery is how often the failures of one key are logged, and so sent to other nodes.
	logEvery = 2 * time.Second
)

// failure is a failed read of the key with that hash.
type failure struct {
	key uint64
	at  time.Duration
	own bool // it happened on this node
}

// failures is a log of the failed reads within the Window, with an index by key. Entries have consecutive numbers.
type failures struct {
	log   []failure
	first uint64 // the number of log[0]
	index map[uint64]latest
	// overflowUntil is the end of the window of the entries that a full log has dropped. Until then every key counts
	// as failed.
	overflowUntil time.Duration
}

// latest is what the index knows of a key.
type latest struct {
	at time.Duration
	// quietUntil is the time before which the key's next failure on this node is not logged.
	quietUntil time.Duration
	entry      uint64 // the number of its newest entry
}

// end returns the number of the next entry.
func (f *failures) end() uint64 { return f.first + uint64(len(f.log)) }

// add records a failure. The log gets it unless it has a close enough one.
func (f *failures) add(e failure) {
	l, known := f.index[e.key]
	if known && !e.own && e.at < l.at+logEvery/2 {
		return // another node repeats what this one knows
	}
	if known && e.own && e.at < l.quietUntil {
		l.at = e.at
		f.index[e.key] = l
		return
	}
	if len(f.log) == maxFailures {
		f.dropFirst(true)
	}
	if f.index == nil {
		f.index = map[uint64]latest{}
	}
	l.at, l.entry = e.at, f.end()
	if e.own {
		l.quietUntil = e.at + logEvery
	}
	f.log, f.index[e.key] = append(f.log, e), l
}

// dropFirst removes the oldest entry. If that is early and the key has no later one, all keys take its place.
func (f *failures) dropFirst(early bool) {
	key := f.log[0].key
	if l := f.index[key]; l.entry == f.first {
		if early {
			f.overflowUntil = max(f.overflowUntil, l.at+Window)
		}
		delete(f.index, key)
	}
	f.log, f.first = f.log[1:], f.first+1
}

// expire removes the entries whose window has ended, and frees the memory after the last.
func (f *failures) expire(now time.Duration) {
	for len(f.log) > 0 && f.log[0].at+logEvery+Window <= now {
		f.dropFirst(false)
	}
	if len(f.log) == 0 {
		f.log, f.index = nil, nil
	}
}

// last returns the latest time at which a read of the key may have failed, and whether that is within the Window.
func (f *failures) last(key uint64, now time.Duration) (at time.Duration, failed bool) {
	until := f.overflowUntil
	if l, known := f.index[key]; known {
		until = max(until, l.at+Window)
	}
	return until - Window, now < until
}

// pageSize keeps a page below query.MaxQuestion.
const pageSize = 1000

// page is a part of a log on its way to another node. Its times are relative, because the nodes' clocks are unrelated.
type page struct {
	// Entries has ten bytes for each failure: the hash of its key, and its age in milliseconds.
	Entries []byte `json:"entries,omitempty"`
	// Overflow is the time for which every key still counts as failed.
	Overflow time.Duration `json:"overflow,omitempty"`
	// Next is the number of the entry after the page, and More reports that there is one.
	Next uint64 `json:"next"`
	More bool   `json:"more,omitempty"`
}

const entryBytes = 10

// page returns the entries from the given number on, or only this node's own.
func (f *failures) page(from uint64, onlyOwn bool, now time.Duration) page {
	p := page{Next: min(max(from, f.first), f.end())}
	if from < f.first {
		p.Overflow = max(f.overflowUntil-now, 0)
	}
	for ; p.Next < f.end() && len(p.Entries) < pageSize*entryBytes; p.Next++ {
		if e := f.log[p.Next-f.first]; (e.own || !onlyOwn) && now-e.at < Window {
			p.Entries = binary.BigEndian.AppendUint64(p.Entries, e.key)
			p.Entries = binary.BigEndian.AppendUint16(p.Entries, uint16((now-e.at)/time.Millisecond))
		}
	}
	p.More = p.Next < f.end()
	return p
}

// merge adds another node's page, and returns the time of its latest failure.
func (f *failures) merge(p page, now time.Duration) (latest time.Duration) {
	latest = now + min(p.Overflow, Window) - Window
	if p.Overflow > 0 {
		f.overflowUntil = max(f.overflowUntil, latest+Window)
	}
	for b := p.Entries; len(b) >= entryBytes; b = b[entryBytes:] {
		at := now - time.Duration(binary.BigEndian.Uint16(b[8:]))*time.Millisecond
		f.add(failure{key: binary.BigEndian.Uint64(b), at: at})
		latest = max(latest, at)
	}
	return latest
}
