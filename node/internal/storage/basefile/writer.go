package basefile

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"math/rand/v2"
	"slices"

	"kai/node/internal/base/ring"
)

const (
	// maxRuns bounds the filters that a lookup consults. Input that overlaps more is merged, and so written twice.
	maxRuns = 16
	// buffersInMemory is how many full buffers all writers may hold together before they write smaller files.
	buffersInMemory = 4
)

// Sink takes the records of a partition that moves to this node. It is for one goroutine.
type Sink interface {
	// Add takes a record, unless it is too large for base files. Of several records with one key, the first counts.
	Add(key, enc []byte) (taken bool, err error)
	// Attach stores all records at once, except where the node holds a newer state. After an error it may be retried.
	Attach() error
	// Close removes the records, unless they were attached.
	Close()
}

// Receiver is a replica that can store incoming partitions in base files.
type Receiver interface {
	// Receive returns a Sink for at least so many bytes of p, or nil if the records must be learned one by one.
	Receive(ctx context.Context, p ring.Partition, epoch uint32, bytes int) Sink
}

// Writer turns records in any order into a Set. It is for one goroutine, which calls Close in the end.
type Writer struct {
	// Written, if not nil, is called with each record that becomes part of the Set.
	Written func(key, enc []byte)
	// Expected estimates the bytes of all keys and records, so that the buffer need not grow. It may be zero.
	Expected int

	dir   *Directory
	p     ring.Partition
	buf   []byte
	spans []span
	set   *Set
	err   error
}

// span locates a key and its record in Writer.buf.
type span struct {
	key, enc, end int32
	head          uint64 // set by sort
}

// NewWriter returns a Writer for p.
func (d *Directory) NewWriter(p ring.Partition) *Writer { return &Writer{dir: d, p: p} }

// Takes reports whether a record of n bytes belongs in a base file.
func (w *Writer) Takes(n int) bool { return n < w.dir.o.RecordBytes }

// Add copies a record, and may wait for the disk. Of several records with one key, the first counts.
func (w *Writer) Add(key, enc []byte) error {
	if w.err != nil {
		return w.err
	}
	full, n := w.dir.o.FileBytes, len(key)+len(enc)
	if len(w.buf)+n > cap(w.buf) {
		// No writer waits for memory, because an urgent move must not queue behind a throttled one.
		first := max(min(w.Expected+w.Expected/16, full/4), 64<<10)
		size := max(min(max(2*cap(w.buf), first), full), n)
		scarce := w.dir.buffered.Load()+int64(size-cap(w.buf)) > int64(buffersInMemory*full) && cap(w.buf) >= full/4
		if len(w.buf)+n > size || scarce {
			if w.err = w.spill(); w.err != nil {
				return w.err
			}
		}
		if len(w.buf)+n > cap(w.buf) {
			w.resize(size)
		}
	}
	at := len(w.buf)
	w.buf = append(append(w.buf, key...), enc...)
	w.spans = append(w.spans, span{key: int32(at), enc: int32(at + len(key)), end: int32(len(w.buf))})
	return nil
}

func (w *Writer) resize(size int) {
	w.dir.buffered.Add(int64(size - cap(w.buf)))
	w.buf = append(make([]byte, 0, size), w.buf...)
}

func (w *Writer) key(s span) []byte { return w.buf[s.key:s.enc] }

// spill writes the buffer's new keys to a file.
func (w *Writer) spill() error {
	f, data, err := w.encode()
	w.buf, w.spans = w.buf[:0], w.spans[:0]
	if err != nil || f == nil {
		return err
	}
	if err := w.dir.create(w.p, f, data); err != nil {
		return err
	}
	grown := newSet(append(w.set.Files(), f))
	w.set.Release()
	w.set = grown
	return nil
}

// encode returns a file of the buffer's new keys, or nil if there are none.
func (w *Writer) encode() (*File, []byte, error) {
	w.dir.sorting <- struct{}{}
	defer func() { <-w.dir.sorting }()
	spans, err := w.distinct()
	if err != nil || len(spans) == 0 {
		return nil, nil, err
	}
	b := newEncoder(len(spans), len(w.buf))
	for _, s := range spans {
		key, enc := w.key(s), w.buf[s.enc:s.end]
		b.add(key, enc)
		if w.Written != nil {
			w.Written(key, enc)
		}
	}
	data, indexAt := b.finish()
	return &File{
		id: rand.Uint64(), size: int64(len(data)), indexAt: int64(indexAt),
		last: bytes.Clone(w.key(spans[len(spans)-1])),
	}, data, nil
}

// sort orders the spans by key, and then by arrival. The eight bytes after the keys' common prefix decide most
// comparisons, without a look at the buffer.
func (w *Writer) sort() {
	if len(w.spans) == 0 {
		return
	}
	prefix := w.key(w.spans[0])
	for _, s := range w.spans {
		for !bytes.HasPrefix(w.key(s), prefix) {
			prefix = prefix[:len(prefix)-1]
		}
	}
	for i, s := range w.spans {
		var head [8]byte
		copy(head[:], w.key(s)[len(prefix):])
		w.spans[i].head = binary.BigEndian.Uint64(head[:])
	}
	slices.SortFunc(w.spans, func(a, b span) int {
		if a.head != b.head {
			return cmp.Compare(a.head, b.head)
		}
		return cmp.Or(bytes.Compare(w.key(a), w.key(b)), int(a.key-b.key))
	})
}

// distinct sorts the buffer, and drops the keys that were added before.
func (w *Writer) distinct() ([]span, error) {
	w.sort()
	spans := slices.CompactFunc(w.spans, func(a, b span) bool { return bytes.Equal(w.key(a), w.key(b)) })
	if w.set == nil {
		return spans, nil
	}
	fresh, r := spans[:0], new(reader)
	for _, s := range spans {
		_, f, err := w.set.find(r, w.key(s))
		if err != nil {
			return nil, err
		}
		if f == nil {
			fresh = append(fresh, s)
		}
	}
	return fresh, nil
}

// Finish makes all records durable and returns them. The Set belongs to w. Nothing may be added afterwards.
func (w *Writer) Finish() (*Set, error) {
	if w.err == nil {
		w.err = w.spill()
		w.resize(0)
	}
	if w.err == nil && w.set != nil && len(w.set.runs) > maxRuns {
		w.err = w.merge()
	}
	return w.set, w.err
}

// merge replaces the files by ones that do not overlap.
func (w *Writer) merge() error {
	sorted := w.dir.NewWriter(w.p)
	defer sorted.Close()
	c, err := w.set.Seek(nil)
	for err == nil && c.current != nil {
		if err = sorted.Add(c.current.key, c.current.enc); err == nil {
			err = c.Next(false)
		}
	}
	if err == nil {
		_, err = sorted.Finish()
	}
	if err == nil {
		w.set, sorted.set = sorted.set, w.set
	}
	return err
}

// Close frees the writer's memory, and removes its files unless they were installed.
func (w *Writer) Close() {
	w.buf, w.spans = w.buf[:0], nil
	w.resize(0)
	w.set.Release()
	w.set = nil
}
