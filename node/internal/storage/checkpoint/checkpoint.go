// Package checkpoint passes what a node knows about its data from an orderly stop to the next start, which then need
// not read the data again. Nothing here is durable or required: a start scans for whatever it does not find, or cannot
// trust. See DESIGN.md.
package checkpoint

import (
	"bufio"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"io/fs"
	"math"

	"kai/node/internal/base/ring"
)

// File is one of Files.
type File interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
	Sync() error
}

// Files is a directory that outlasts the process.
type Files interface {
	// Create replaces a file with an empty one.
	Create(name string) (File, error)
	Open(name string) (File, error)
	Remove(name string) error
	Names() ([]string, error)
	// NoteStoreFiles is called when the store has closed.
	NoteStoreFiles() error
	// Untouched reports whether this process has found the store's files as they were at the last NoteStoreFiles.
	Untouched() bool
}

// Kind says which component an item belongs to. The numbers are stored.
type Kind uint8

// The kinds of items. All but ChangeFiles describe one partition.
const (
	Sums Kind = 1 + iota
	PurgeSchedule
	Journal
	Changes
	ChangeFiles
)

// SummaryName is the file with the items. Each is:
//
//	CRC-32C of the run's number and the rest 4 | kind 1 | partition 4 | length 4 | content
const SummaryName = "summary"

const (
	itemHead = 13
	// maxItem bounds what a damaged length can make a reader allocate. The largest item is a journal.
	maxItem = 64 << 20
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksum(run uint64, head, content []byte) uint32 {
	sum := crc32.Checksum(binary.LittleEndian.AppendUint64(nil, run), castagnoli)
	return crc32.Update(crc32.Update(sum, castagnoli, head[4:]), castagnoli, content)
}

// Write stores the items that each passes to put, for the run that follows this one. It leaves out those that are nil.
func Write(files Files, run uint64, each func(put func(Kind, ring.Partition, []byte))) error {
	f, err := files.Create(SummaryName)
	if err != nil {
		return err
	}
	w := bufio.NewWriterSize(io.NewOffsetWriter(f, 0), 256<<10)
	each(func(kind Kind, p ring.Partition, content []byte) {
		if content == nil || len(content) > maxItem {
			return
		}
		head := binary.LittleEndian.AppendUint32([]byte{4: byte(kind)}, uint32(p))
		head = binary.LittleEndian.AppendUint32(head, uint32(len(content)))
		binary.LittleEndian.PutUint32(head, checksum(run, head, content))
		_, _ = w.Write(head) // Flush reports the error
		_, _ = w.Write(content)
	})
	return errors.Join(w.Flush(), f.Close())
}

// Summary holds the items that the previous run has left. A nil one has none.
type Summary map[itemID][]byte

type itemID struct {
	kind Kind
	p    ring.Partition
}

// Take reads and removes what the run with that number has left. It returns the items up to the first damaged one.
func Take(files Files, previous uint64) (Summary, error) {
	f, err := files.Open(SummaryName)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	s := Summary{}
	r := bufio.NewReaderSize(io.NewSectionReader(f, 0, math.MaxInt64), 256<<10)
	for files.Untouched() && s.readItem(r, previous) {
	}
	return s, errors.Join(f.Close(), files.Remove(SummaryName))
}

func (s Summary) readItem(r io.Reader, run uint64) bool {
	head := make([]byte, itemHead)
	if _, err := io.ReadFull(r, head); err != nil {
		return false
	}
	length := binary.LittleEndian.Uint32(head[9:])
	if length > maxItem {
		return false
	}
	content := make([]byte, length)
	if _, err := io.ReadFull(r, content); err != nil {
		return false
	}
	if binary.LittleEndian.Uint32(head) != checksum(run, head, content) {
		return false
	}
	s[itemID{Kind(head[4]), ring.Partition(binary.LittleEndian.Uint32(head[5:]))}] = content
	return true
}

// Item returns the content of an item, or nil.
func (s Summary) Item(kind Kind, p ring.Partition) []byte { return s[itemID{kind, p}] }
