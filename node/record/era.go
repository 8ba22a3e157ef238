package record

import (
	"encoding/binary"
	"fmt"
	"strings"
	"time"
)

// An era is the period between two flush_all commands, numbered from 0. A client's record holds the era of its last
// mutation, and its value is gone in every later era. See "Flushing" in docs/consistency.md.

// Flushed reports whether enc, which must have passed Check, is a client's value of an era before the given one.
func Flushed(key, enc []byte, era uint32) bool {
	return PeekEra(enc) < era && Kind(enc[1]) == Value && !Internal(key)
}

// PeekEra reads the era as PeekBallot reads the ballot.
func PeekEra(enc []byte) uint32 {
	if len(enc) < headerLen+eraLen || enc[2]&bitEra == 0 {
		return 0
	}
	return binary.LittleEndian.Uint32(enc[headerLen:])
}

// Flush turns r, the record of key, into a tombstone if it is flushed in era, and reports whether it did.
func (r *Record) Flush(key []byte, era uint32) bool {
	if r.Era >= era || r.Kind != Value || Internal(key) {
		return false
	}
	r.bury(r.CAS)
	return true
}

// ResetEra moves enc, a valid encoding that belongs to key, to era 0 in place. Its length does not change.
func ResetEra(key, enc []byte) {
	if PeekEra(enc) != 0 {
		binary.LittleEndian.PutUint32(enc[headerLen:], 0)
		binary.LittleEndian.PutUint32(enc[4:], checksum(key, enc))
	}
}

// CutoffKey returns the key of the internal record that every flush_all writes first.
func CutoffKey() []byte {
	return []byte("latest flush_all" + strings.Repeat(".", MaxInternalKey))[:MaxInternalKey]
}

// Cutoff is the value of the record under CutoffKey.
type Cutoff struct {
	// Era is the era that the latest flush started.
	Era uint32
	// Delay is that of a pending flush, or 0 if there is none. Due is its time by the clock of the node that took it.
	Delay time.Duration
	Due   time.Time
}

const cutoffFormat = "era %d delay %d due %d"

// Encode returns c as a record's value.
func (c Cutoff) Encode() []byte {
	if c.Delay == 0 {
		return fmt.Appendf(nil, cutoffFormat, c.Era, 0, 0)
	}
	return fmt.Appendf(nil, cutoffFormat, c.Era, int64(c.Delay), c.Due.UnixMicro())
}

// ParseCutoff decodes a record's value. The token that a key-by-key flush stores yields the zero Cutoff.
func ParseCutoff(value []byte) Cutoff {
	var c Cutoff
	var due int64
	if _, err := fmt.Sscanf(string(value), cutoffFormat, &c.Era, &c.Delay, &due); err != nil {
		return Cutoff{}
	}
	if c.Delay != 0 {
		c.Due = time.UnixMicro(due)
	}
	return c
}
