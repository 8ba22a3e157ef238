package store

import (
	"encoding/base64"
	"encoding/binary"
	"math"
)

// garbageEntry is what scans have found out about one base file and its partition.
type garbageEntry struct {
	File      uint64
	Unscanned uint32 // see bases.unscanned
	Garbage   float32
}

// garbageNote returns what a clean stop leaves to recallGarbage, so that the next run need not scan all base files.
func (b *bases) garbageNote() string {
	var entries []garbageEntry
	for _, p := range b.Partitions() {
		b.mu.Lock()
		left := b.unscanned[p]
		b.mu.Unlock()
		if left > math.MaxUint32 { // its scan has failed, and the next run tries again
			continue
		}
		for _, f := range b.FilesOf(p) {
			entries = append(entries, garbageEntry{f.ID(), uint32(left), float32(f.Garbage())})
		}
	}
	encoded, _ := binary.Append(nil, binary.LittleEndian, entries) // they have a fixed size, so it cannot fail
	return base64.StdEncoding.EncodeToString(encoded)
}

// recallGarbage applies a garbageNote. Partitions that it does not cover are scanned.
func (b *bases) recallGarbage(note string) {
	encoded, err := base64.StdEncoding.DecodeString(note)
	if err != nil {
		return
	}
	entries := make([]garbageEntry, len(encoded)/binary.Size(garbageEntry{}))
	if _, err := binary.Decode(encoded, binary.LittleEndian, entries); err != nil {
		return
	}
	byFile := map[uint64]garbageEntry{}
	for _, e := range entries {
		byFile[e.File] = e
	}
	for _, p := range b.Partitions() {
		for _, f := range b.FilesOf(p) {
			if e, noted := byFile[f.ID()]; noted {
				f.SetGarbage(float64(e.Garbage))
				b.mu.Lock()
				b.unscanned[p] = int64(e.Unscanned)
				b.mu.Unlock()
			}
		}
	}
}
