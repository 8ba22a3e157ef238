package changelog

import (
	"encoding/binary"
	"slices"
	"time"

	"kai/node/internal/base/ring"
)

// savedFile describes a file for the next run. The last one has no file, and marks the end of the sequence.
type savedFile struct{ Start, Written int64 }

// savedHead precedes the entries that a partition has in memory.
type savedHead struct {
	Count  uint64
	Offset int64
	Length uint32
}

// SaveFiles returns what ResumeFiles needs. Run must have ended.
func (l *Log) SaveFiles() []byte {
	var all []savedFile
	for _, f := range l.files {
		all = append(all, savedFile{f.start, f.written.UnixNano()})
	}
	b, _ := binary.Append(nil, binary.LittleEndian, append(all, savedFile{Start: l.end})) // of a fixed size
	return b
}

// ResumeFiles continues the sequence of an earlier run, with those of its files that open returns. It precedes Run.
func (l *Log) ResumeFiles(saved []byte, open func(start int64) (File, error)) {
	all := make([]savedFile, len(saved)/binary.Size(savedFile{}))
	if _, err := binary.Decode(saved, binary.LittleEndian, all); err != nil || len(all) == 0 {
		return
	}
	l.end = all[len(all)-1].Start
	for _, s := range all[:len(all)-1] {
		if f, err := open(s.Start); err == nil {
			l.files = append(l.files, &file{File: f, start: s.Start, written: time.Unix(0, s.Written)})
		}
	}
}

// Save returns what Resume needs of p, or nil.
func (l *Log) Save(p ring.Partition) []byte {
	part := &l.parts[p]
	part.mu.Lock()
	defer part.mu.Unlock()
	if part.count == 0 {
		return nil
	}
	b, _ := binary.Append(nil, binary.LittleEndian, savedHead{part.count, part.last.offset, part.last.length})
	return append(b, part.entries...)
}

// Resume continues the entries of p from an earlier run, if they fit into memory. It follows ResumeFiles.
func (l *Log) Resume(p ring.Partition, saved []byte) {
	var head savedHead
	n, err := binary.Decode(saved, binary.LittleEndian, &head)
	if err != nil || head.Offset+int64(head.Length) > l.end || l.used.Load()+int64(len(saved)) > l.o.MemoryBytes {
		return
	}
	part := &l.parts[p]
	part.mu.Lock()
	defer part.mu.Unlock()
	part.count, part.last = head.Count, place{head.Offset, head.Length}
	l.replace(part, slices.Clip(slices.Clone(saved[n:])))
}
