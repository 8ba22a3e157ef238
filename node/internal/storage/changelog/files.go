package changelog

import (
	"context"
	"encoding/binary"
	"hash/crc32"
	"slices"
	"time"

	"github.com/klauspost/compress/snappy"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/lograte"
	"kai/node/internal/storage/sliced"
)

// The files are consecutive ranges of one sequence of runs. A run has the entries of one partition, and names the
// partition's previous run, so the memory does not grow with the files.
//
//	CRC-32C of the rest 4 | own offset 8 | offset of the previous run 8 | its length 4 | entries, compressed with Snappy
const runHead = 24

const (
	// trimEvery is how often files are checked for whether they are still needed.
	trimEvery = 10 * time.Second
	// fileShare is the part of Options.DiskBytes that one file may take, and so what is dropped at a time.
	fileShare = 4
	// writeBytes is how much is gathered for one write.
	writeBytes = 256 << 10
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// place is the range of a run in the sequence. Its length is 0 for none.
type place struct {
	offset int64
	length uint32
}

// file is one range of the sequence. Readers use only File and start.
type file struct {
	File
	start   int64
	out     *sliced.Writer // nil once the file takes no more runs
	written time.Time      // after its newest entry
	since   time.Time      // Options.Since when it was created
}

// writer is the state of Run.
type writer struct {
	*Log
	buf     []byte
	scratch []byte
	runs    []pendingRun // in buf
	said    lograte.Limiter
}

// pendingRun stands for the first entries of a partition, which stay in memory until the run can be read.
type pendingRun struct {
	part  *partition
	bytes int
	place place
}

// Run moves entries to the disk, and drops the files that are not needed, until ctx ends. It returns nil.
func (l *Log) Run(ctx context.Context) error {
	w := &writer{Log: l}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-beat.Next(trimEvery):
		case <-l.wake:
			if l.used.Load() > l.o.MemoryBytes/4 { // otherwise the last batch has answered the signal
				w.writeBatch()
			}
		}
		w.trim()
	}
}

// Close closes the files, after Run has ended.
func (l *Log) Close() { (&writer{Log: l}).dropWhile(func(*file) bool { return true }) }

// writeBatch writes a run for each partition that has entries in memory.
func (w *writer) writeBatch() {
	for i := range w.parts {
		part := &w.parts[i]
		part.mu.Lock()
		entries, previous := part.entries, part.last
		part.mu.Unlock()
		if len(entries) > 0 {
			w.addRun(part, entries, previous)
		}
		if len(w.buf) >= writeBytes {
			w.flush()
		}
	}
	w.flush()
	w.buf, w.scratch = nil, nil
}

func (w *writer) addRun(part *partition, entries []byte, previous place) {
	at := len(w.buf)
	offset := w.end + int64(at)
	w.scratch = snappy.Encode(w.scratch[:cap(w.scratch)], entries)
	w.buf = binary.LittleEndian.AppendUint64(append(w.buf, 0, 0, 0, 0), uint64(offset))
	w.buf = binary.LittleEndian.AppendUint64(w.buf, uint64(previous.offset))
	w.buf = append(binary.LittleEndian.AppendUint32(w.buf, previous.length), w.scratch...)
	binary.LittleEndian.PutUint32(w.buf[at:], crc32.Checksum(w.buf[at+4:], castagnoli))
	w.runs = append(w.runs, pendingRun{part, len(entries), place{offset, uint32(len(w.buf) - at)}})
}

// flush writes the gathered runs, and frees their entries' memory. If that fails, their partitions' history ends.
func (w *writer) flush() {
	if len(w.buf) == 0 {
		return
	}
	err := w.write()
	if err != nil && w.said.Allow("", time.Hour) {
		w.o.Logger.Warn("cannot list the recent writes on the disk, so the next snapshot compares all records; "+
			"check the disk", "error", err)
	}
	for _, run := range w.runs {
		if err != nil {
			run.place = place{}
		}
		run.part.mu.Lock()
		w.replace(run.part, append([]byte(nil), run.part.entries[run.bytes:]...))
		run.part.last = run.place
		run.part.mu.Unlock()
	}
	w.end += int64(len(w.buf))
	w.buf, w.runs = w.buf[:0], w.runs[:0]
}

func (w *writer) write() error {
	f, err := w.current()
	if err != nil {
		return err
	}
	f.written = w.o.Now()
	if _, err = f.out.WriteAt(w.buf, w.end-f.start); err != nil {
		f.out = nil
	}
	return err
}

// current returns the file to write to. Each snapshot starts a new one, so that the next can drop the older ones.
func (w *writer) current() (*file, error) {
	since := w.o.Since()
	if n := len(w.files); n > 0 {
		f := w.files[n-1]
		if f.out != nil && f.since.Equal(since) && w.end-f.start < w.o.DiskBytes(w.size())/fileShare {
			return f, nil
		}
	}
	created, err := w.o.Create(w.end)
	if err != nil {
		return nil, err
	}
	f := &file{File: created, start: w.end, out: sliced.NewWriter(created), since: since}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.files = append(w.files, f)
	return f, nil
}

func (w *writer) size() int64 {
	if len(w.files) == 0 {
		return 0
	}
	return w.end - w.files[0].start
}

// maxFiles bounds the descriptors, which Options.DiskBytes and fileShare alone do not while the limit changes.
const maxFiles = 16

func (w *writer) trim() {
	since, limit := w.o.Since(), w.o.DiskBytes(w.size())
	w.dropWhile(func(oldest *file) bool {
		return oldest.written.Before(since) || w.size() > limit || len(w.files) > maxFiles
	})
}

func (w *writer) dropWhile(unneeded func(oldest *file) bool) {
	for len(w.files) > 0 && unneeded(w.files[0]) {
		f := w.files[0]
		w.mu.Lock()
		w.files = slices.Delete(w.files, 0, 1)
		w.mu.Unlock()
		_ = f.Close() // nothing in it is needed
	}
}

// runReader keeps the buffers of one Undo.
type runReader struct{ stored, entries []byte }

// read returns the entries of a run and the place of the previous one, or false if it is gone or damaged.
func (r *runReader) read(l *Log, at place) (entries []byte, previous place, ok bool) {
	f := l.fileAt(at.offset)
	if f == nil || at.length < runHead {
		return nil, place{}, false
	}
	b := slices.Grow(r.stored[:0], int(at.length))[:at.length]
	r.stored = b
	n, _ := f.ReadAt(b, at.offset-f.start) // a short read has an error
	intact := n == len(b) && binary.LittleEndian.Uint32(b) == crc32.Checksum(b[4:], castagnoli)
	if !intact || int64(binary.LittleEndian.Uint64(b[4:])) != at.offset {
		return nil, place{}, false
	}
	previous = place{int64(binary.LittleEndian.Uint64(b[12:])), binary.LittleEndian.Uint32(b[20:])}
	var err error
	r.entries, err = snappy.Decode(r.entries[:cap(r.entries)], b[runHead:])
	return r.entries, previous, err == nil
}

func (l *Log) fileAt(offset int64) *file {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, f := range slices.Backward(l.files) {
		if f.start <= offset {
			return f
		}
	}
	return nil
}
