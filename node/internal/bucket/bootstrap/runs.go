package bootstrap

import (
	"bufio"
	"container/heap"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"kai/node/ring"
)

const (
	// A run is read through a buffer of minRunBuffer to maxRunBuffer bytes.
	minRunBuffer, maxRunBuffer = 32 << 10, 1 << 20
	// A row in a run is: CRC-32C of the rest 4 | partition 4 | key length 4 | record length 4 | key | record.
	runHeaderLen = 16
)

var (
	castagnoli    = crc32.MakeTable(crc32.Castagnoli)
	errRunDamaged = errors.New("a scratch file in the data directory is damaged; check the disk")
)

// scratch is a temporary file. *store.Scratch implements it.
type scratch interface {
	io.WriteCloser
	io.ReaderAt
	Free(offset, length int64)
}

// runFile is sorted runs of rows in a scratch file. Of two rows of a key, that in the earlier run is the newer.
type runFile struct {
	file scratch
	size int64
	runs []run
}

// run is a range of the file.
type run struct{ from, end int64 }

func rowChecksum(header []byte, r *row) uint32 {
	return crc32.Update(crc32.Update(crc32.Checksum(header[4:], castagnoli), castagnoli, r.key), castagnoli, r.enc)
}

// write appends the rows that each visits to the file.
func (f *runFile) write(each func(visit func(row) error) error) (run, error) {
	from, header, w := f.size, make([]byte, runHeaderLen), bufio.NewWriterSize(f.file, 4*minRunBuffer)
	err := each(func(r row) error {
		binary.LittleEndian.PutUint32(header[4:], uint32(r.p))
		binary.LittleEndian.PutUint32(header[8:], uint32(len(r.key)))
		binary.LittleEndian.PutUint32(header[12:], uint32(len(r.enc)))
		binary.LittleEndian.PutUint32(header, rowChecksum(header, &r))
		f.size += int64(runHeaderLen + len(r.key) + len(r.enc))
		_, _ = w.Write(header) // an error persists
		_, _ = w.Write(r.key)
		_, err := w.Write(r.enc)
		return err
	})
	if err == nil {
		err = w.Flush()
	}
	return run{from, f.size}, err
}

// mergeAll visits the rows of all runs in order. While there are too many runs for memory, it merges neighbors first.
func (f *runFile) mergeAll(ctx context.Context, memory int64, visit func(row) error) error {
	for fanIn := max(2, int(memory/minRunBuffer)); len(f.runs) > fanIn; {
		var merged []run
		for group := range slices.Chunk(f.runs, fanIn) {
			r, err := f.write(func(visit func(row) error) error { return f.merge(ctx, group, memory, visit) })
			if err != nil {
				return err
			}
			merged = append(merged, r)
		}
		f.runs = merged
	}
	return f.merge(ctx, f.runs, memory, visit)
}

// merge visits the rows of some runs in order, and frees their space as it goes. It holds one record at a time.
func (f *runFile) merge(ctx context.Context, runs []run, memory int64, visit func(row) error) error {
	buffer := int(min(max(memory/int64(len(runs)), minRunBuffer), maxRunBuffer))
	var open cursors
	for i, r := range runs {
		in := bufio.NewReaderSize(&runReader{ctx: ctx, file: f.file, run: r, next: r.from}, buffer)
		c := &cursor{row: row{order: uint32(i)}, in: in, left: r.end - r.from}
		if err := c.readKey(); err != nil { // no run is empty
			return err
		}
		heap.Push(&open, c)
	}
	var enc []byte
	for len(open) > 0 {
		c := open[0]
		r := c.row
		enc = slices.Grow(enc[:0], c.encLen)[:c.encLen]
		if _, err := io.ReadFull(c.in, enc); err != nil {
			return err
		}
		if r.enc = enc; rowChecksum(c.header[:], &r) != binary.LittleEndian.Uint32(c.header[:]) {
			return errRunDamaged
		}
		if err := visit(r); err != nil {
			return err
		}
		if c.left == 0 {
			heap.Pop(&open)
			continue
		}
		if err := c.readKey(); err != nil {
			return err
		}
		heap.Fix(&open, 0)
	}
	return nil
}

// runReader reads a run once. It frees what it has read, so that the data is never on the disk twice.
type runReader struct {
	ctx  context.Context
	file scratch
	run  // from is the first byte that is not freed
	next int64
}

func (r *runReader) Read(p []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	if r.next == r.end {
		return 0, errRunDamaged
	}
	p = p[:min(int64(len(p)), r.end-r.next)]
	if n, err := r.file.ReadAt(p, r.next); n < len(p) {
		return 0, fmt.Errorf("read scratch file: %w", err)
	}
	r.next += int64(len(p))
	if whole := r.next &^ (maxRunBuffer - 1); whole > r.from { // only whole blocks of the file system can be freed
		r.file.Free(r.from, whole-r.from)
		r.from = whole
	}
	return len(p), nil
}

// cursor is the next row of a run, without its record.
type cursor struct {
	row
	header [runHeaderLen]byte
	encLen int
	in     *bufio.Reader
	left   int64 // bytes of the run after this row
}

func (c *cursor) readKey() error {
	if _, err := io.ReadFull(c.in, c.header[:]); err != nil {
		return err
	}
	field := func(offset int) int { return int(binary.LittleEndian.Uint32(c.header[offset:])) }
	keyLen := field(8)
	c.p, c.encLen = ring.Partition(field(4)), field(12)
	if c.left -= int64(runHeaderLen + keyLen + c.encLen); c.left < 0 {
		return errRunDamaged
	}
	c.key = slices.Grow(c.key[:0], keyLen)[:keyLen]
	_, err := io.ReadFull(c.in, c.key)
	return err
}

// cursors implements heap.Interface.
type cursors []*cursor

func (h cursors) Len() int           { return len(h) }
func (h cursors) Less(i, j int) bool { return compareRows(&h[i].row, &h[j].row) < 0 }
func (h cursors) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *cursors) Push(c any)        { *h = append(*h, c.(*cursor)) }

func (h *cursors) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
