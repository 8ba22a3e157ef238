//go:build linux && (amd64 || arm64)

package trials

import (
	"bufio"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"kai/node/internal/test/rig"
)

// registers records what clients and operators were told about keys whose values are only ever replaced as a whole,
// and finds the reads that docs/consistency.md does not allow. Unlike a search for a linearization, it takes any number
// of unknown outcomes, and knows about expiry, flushes, nearest reads and announced losses.
//
// A read is allowed if some write of its value may have been the key's state during it. It is not if the key is known
// to have had another value after that write and before the read. All times count from the start of the trial.
type registers struct {
	mu      sync.Mutex
	keys    map[string][]access
	flushes []access
	losses  []loss
	// disturbances are the periods in which a write's coordinator may have failed to report a replica that missed it.
	disturbances []period
	// wrongClocks is set once most nodes have had a wrong time. Values then expire by that.
	wrongClocks bool
	// clockError is the largest error that any node's clock has had.
	clockError time.Duration
}

const (
	forever = time.Duration(math.MaxInt64 / 2)
	// nearestLag is how old the state of a nearest read may be, and repairLag the same after a disturbance.
	nearestLag = 5 * time.Second
	repairLag  = 75 * time.Second
	// expirySlack covers the rounding to seconds.
	expirySlack = 2 * time.Second
	// absent is the value of a deletion or a miss.
	absent = ""
	// flusher is the author of the write that a flush makes to each key.
	flusher = "flush_all"
)

type period struct{ from, to time.Duration }

type accessKind string

const (
	wrote   accessKind = "write"
	touched accessKind = "touch"
	// A quorum read shows the key's state at one instant, so it binds later reads as a write does.
	readByQuorum accessKind = "read"
	readNearest  accessKind = "nearest read"
	// A read of a copy, such as a snapshot, is as fresh as a quorum read but binds nobody.
	readCopy accessKind = "read of a copy"
)

// access is one command on one key.
type access struct {
	kind      accessKind
	call, ret time.Duration
	fate      rig.Fate      // of a write or a touch; a write that was refused for its condition is notApplied
	value     string        // see valueID
	ttl       time.Duration // 0 unless the expiry counts from the command
	by        string
	conn      int // identifies the connection, or is 0
	attributes
}

// loss is a loss that Kai has announced. Between struck and ended, reads may return any earlier state.
type loss struct {
	from          time.Duration // writes that were acknowledged after this time may be gone
	struck, ended time.Duration
}

// valueID identifies a value in a few bytes.
func valueID(value string) string {
	return fmt.Sprintf("%.20q/%d/%08x", value, len(value), crc32.ChecksumIEEE([]byte(value)))
}

func (r *registers) add(key string, a access) {
	r.change(func() {
		if r.keys == nil {
			r.keys = map[string][]access{}
		}
		r.keys[key] = append(r.keys[key], a)
	})
}

func (r *registers) change(edit func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	edit()
}

// names returns the keys with a prefix that have been used so far.
func (r *registers) names(prefix string) (keys []string) {
	r.change(func() { keys = slices.Sorted(maps.Keys(r.keys)) })
	return slices.DeleteFunc(keys, func(key string) bool { return !strings.HasPrefix(key, prefix) })
}

// judge reports each read that is not allowed, but only the first for each key, and returns how many it has judged.
func (r *registers) judge(report func(broken rule, by, text string)) (reads int) {
	for _, key := range r.names("") {
		all := slices.Concat([]access{{kind: wrote, call: -1, ret: -1, by: "the start"}}, r.keys[key], r.flushes)
		// An expired value may still be live through another node, or after a clock is set back.
		expires := slices.ContainsFunc(all, func(a access) bool { return a.ttl > 0 })
		for i, a := range all {
			if expires && a.kind == readByQuorum && a.value == absent {
				all[i].kind = readCopy
			}
		}
		for _, read := range all {
			if read.kind == wrote || read.kind == touched {
				continue
			}
			reads++
			if broken, why := r.judgeRead(all, read); broken != "" {
				report(broken, read.by, fmt.Sprintf("%s: %v, but %s", key, read, why))
				break
			}
		}
	}
	return reads
}

func (r *registers) judgeRead(all []access, read access) (broken rule, why string) {
	other := r.latestBefore(all, read, func(a access) bool { return a.value != read.value })
	broken, why = ruleValues, "nobody wrote that value"
	var sources []access // the writes that explain the value
	for _, w := range all {
		switch {
		case w.kind != wrote || w.value != read.value || w.call > read.ret:
		case w.fate == rig.NotApplied:
			if broken == ruleValues {
				why = fmt.Sprintf("that is the value of %v", w)
			}
		case endOf(all, w) < other.call:
			broken, why = ruleLatest, fmt.Sprintf("%v came later", other)
		case w.ttl > 0 && !r.wrongClocks && read.call > latestExpiry(all, w, read):
			broken, why = ruleExpiry, fmt.Sprintf("%v had expired", w)
		case read.value == absent:
			return "", ""
		default:
			sources = append(sources, w)
		}
	}
	if len(sources) > 0 {
		return r.judgeAttributes(all, sources, read)
	}
	if read.value == absent && r.mayHaveExpired(all, read) {
		return "", ""
	}
	if broken == ruleLatest && read.kind == readNearest {
		broken = ruleNearest
	} else if broken == ruleLatest && other.value == absent {
		broken = ruleDeleted
	}
	return broken, why
}

// latestBefore returns the last of the matching writes and quorum reads that must have preceded a read.
func (r *registers) latestBefore(all []access, read access, matches func(access) bool) access {
	latest := access{call: -forever}
	for _, a := range all {
		binds := a.kind == wrote || a.kind == readByQuorum && read.kind != readNearest
		if binds && a.call > latest.call && matches(a) && r.precedes(a, read) {
			latest = a
		}
	}
	return latest
}

// precedes reports whether a read must reflect a, or something later.
func (r *registers) precedes(a, read access) bool {
	if a.fate != rig.Definite || a.ret >= read.call {
		return false
	}
	for _, l := range r.losses {
		if a.call < l.ended && read.ret > l.struck && (a.ret > l.from || read.call < l.ended) {
			return false
		}
	}
	if read.kind != readNearest || a.by == flusher || a.conn != 0 && a.conn == read.conn {
		return true
	}
	disturbed := func(p period) bool { return a.call < p.to && p.from < a.ret+nearestLag }
	if slices.ContainsFunc(r.disturbances, disturbed) {
		return a.ret+repairLag < read.call
	}
	return a.ret+nearestLag < read.call
}

// endOf returns the time by which a write has taken effect, if it ever does.
func endOf(all []access, w access) time.Duration {
	if w.fate == rig.Definite {
		return w.ret
	}
	end := forever
	for _, a := range all {
		switch {
		case a.value != w.value || a == w:
		case a.kind == wrote:
			return forever // a read of the value does not tell which write it saw
		case a.kind == readByQuorum:
			end = min(end, a.ret)
		}
	}
	return end
}

// latestExpiry returns the time after which a read must not return the value of w.
func latestExpiry(all []access, w, read access) time.Duration {
	latest := endOf(all, w) + w.ttl
	for _, a := range all {
		if a.kind == touched && a.call < read.ret {
			latest = max(latest, a.ret+a.ttl)
			if a.fate != rig.Definite {
				return forever
			}
		}
	}
	return latest + expirySlack
}

// mayHaveExpired reports whether an expiry explains a miss. All commands on a key must have the same ttl.
func (r *registers) mayHaveExpired(all []access, read access) bool {
	overwrite := r.latestBefore(all, read, func(a access) bool { return a.kind == wrote })
	return slices.ContainsFunc(all, func(w access) bool {
		if w.kind != wrote || w.ttl == 0 || w.fate == rig.NotApplied || endOf(all, w) < overwrite.call {
			return false
		}
		renewed, doubtful := w.call, forever
		for _, a := range all {
			if a.kind == touched && a.fate != rig.Definite {
				doubtful = min(doubtful, a.call) // it may take effect last
			} else if a.kind == touched && a.call > endOf(all, w) && r.precedes(a, read) {
				renewed = max(renewed, a.call)
			}
		}
		return r.wrongClocks || read.ret > min(renewed, doubtful)+w.ttl-expirySlack
	})
}

func (a access) String() string {
	value := a.value
	if a.kind == touched {
		value = "the key"
	} else if value == absent {
		value = "nothing"
	}
	outcome := map[rig.Fate]string{rig.NotApplied: ", refused", rig.Unknown: ", outcome unknown"}[a.fate]
	return fmt.Sprintf("the %s of %s%v by %s (%.3f to %.3f s%s)",
		a.kind, value, a.attributes, a.by, a.call.Seconds(), a.ret.Seconds(), outcome)
}

// dump writes a line for each access.
func (r *registers) dump(to io.Writer) error {
	w := bufio.NewWriter(to) // it keeps the first error
	_, _ = fmt.Fprintf(w, "flushes: %v\nlosses: %+v\ndisturbances: %v\n", r.flushes, r.losses, r.disturbances)
	for _, key := range r.names("") {
		for _, a := range r.keys[key] {
			_, _ = fmt.Fprintf(w, "%s: %v\n", key, a)
		}
	}
	return w.Flush()
}
