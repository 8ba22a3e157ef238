package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"runtime"
	"sync"

	"github.com/klauspost/compress/zstd"
)

// packer gathers frames into packs, in the order in which they come; it compresses some of them, and writes one pack, beside what else is done. Not
// safe for concurrent use.
type packer struct {
	bucket  *Bucket
	tag     string                           // makes each pack another: prune may be deleting one with the same records
	giveWay func(ctx context.Context, n int) // see Options.GiveWay; nil: none
	number  int
	zips    chan *zstd.Encoder
	jobs    []*job // the oldest first
	spare   [][]byte
	buf     []byte
	open    []*Ref           // in buf
	sizes   map[PackID]int64 // of those that refs name
	bytes   int64            // written, in all
	sent    *pack            // on its way; nil: there is none
	free    []byte           // for the next but one
	failed  error            // of a pack that was not written: for good
}

// pack is one that is being written.
type pack struct {
	content []byte
	refs    []*Ref      // into it; nil: they have been told its name
	name    chan PackID // comes first, since it takes no disk
	done    chan error
}

// ahead is how many frames may wait for their compression, so that it goes on while records are read, and the other way round.
const ahead = 8

// job is a frame that is being compressed, until done is closed.
type job struct {
	ref        *Ref
	raw, frame []byte
	sum        Sum
	done       chan struct{}
}

// stretch is how many bytes are read or compressed at a stretch. More would take the processor for longer than a get does: on a machine of one or two, nobody even
// looks meanwhile whether there are requests.
const stretch = 32 << 10

func newPacker(b *Bucket, giveWay func(context.Context, int), tag string) (*packer, error) {
	w := &packer{bucket: b, giveWay: giveWay, tag: tag, zips: make(chan *zstd.Encoder, max(1, runtime.GOMAXPROCS(0)/2)), sizes: map[PackID]int64{}} // clients want the other processors
	for range cap(w.zips) {
		zip, err := zstd.NewWriter(nil,
			zstd.WithEncoderConcurrency(1), // Write works itself
			zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(frameSize),
			zstd.WithEncoderCRC(false)) // frames have sums
		if err != nil {
			return nil, err
		}
		w.zips <- zip
	}
	return w, nil
}

// buffer returns an empty buffer for a frame, reusing an earlier one if it can.
func (w *packer) buffer() []byte {
	if n := len(w.spare); n > 0 {
		b := w.spare[n-1]
		w.spare = w.spare[:n-1]
		return b[:0]
	}
	return (*frameBuffers.Get().(*[]byte))[:0]
}

// add compresses raw, which is the packer's from then on, into a frame. ref is filled in, at the latest by flush.
func (w *packer) add(ctx context.Context, h header, raw []byte, ref *Ref) error {
	j := &job{ref: ref, raw: raw, frame: h.appendTo(w.buffer()), done: make(chan struct{})}
	w.jobs = append(w.jobs, j)
	go func() {
		defer close(j.done)
		j.frame = w.compress(ctx, j.raw, j.frame)
		if key := w.bucket.Key; key != nil {
			j.frame = key.encrypt(nil, j.frame)
		}
		j.sum = sumOf(j.frame)
	}()
	return w.settle(ctx, ahead)
}

// compress appends raw, compressed, to frame.
func (w *packer) compress(ctx context.Context, raw, frame []byte) []byte {
	zip := <-w.zips
	defer func() { w.zips <- zip }()
	out := bytes.NewBuffer(frame)
	zip.ResetContentSize(out, int64(len(raw)))
	for len(raw) > 0 {
		n := min(stretch, len(raw))
		if w.giveWay != nil {
			w.giveWay(ctx, n)
		}
		_, _ = zip.Write(raw[:n]) // into memory
		raw = raw[n:]
	}
	_ = zip.Close()
	return out.Bytes()
}

// settle puts frames into the pack until no more than left are being compressed.
func (w *packer) settle(ctx context.Context, left int) error {
	for len(w.jobs) > left {
		j := w.jobs[0]
		<-j.done
		if len(w.open) > 0 && len(w.buf)+len(j.frame) > packSize {
			if err := w.write(ctx); err != nil {
				return err
			}
		}
		if len(w.open) == 0 {
			w.number++
			if w.buf == nil {
				w.buf = *packs.Get().(*[]byte)
			}
			w.buf = fmt.Appendf(w.buf[:0], "kai pack %d %s %d\n", Format, w.tag, w.number)
		}
		*j.ref = Ref{Offset: int64(len(w.buf)), Length: int64(len(j.frame)), Raw: int64(len(j.raw)), Sum: j.sum}
		w.buf, w.open = append(w.buf, j.frame...), append(w.open, j.ref)
		w.jobs = w.jobs[1:]
		for _, b := range [][]byte{j.raw, j.frame} {
			if cap(b) <= 2*frameSize && len(w.spare) < 2*ahead {
				w.spare = append(w.spare, b)
			}
		}
	}
	return nil
}

// flush writes all that was added, and returns when it is written.
func (w *packer) flush(ctx context.Context) error {
	if err := w.begin(ctx); err != nil {
		return err
	}
	return w.written()
}

// begin begins to write all that was added, and fills in the refs: they hold once written says so.
func (w *packer) begin(ctx context.Context) error {
	if err := w.settle(ctx, 0); err != nil {
		return err
	}
	if len(w.open) > 0 {
		if err := w.write(ctx); err != nil {
			return err
		}
	}
	w.name()
	return nil
}

// close discards what was not flushed, and releases the packer's buffers.
func (w *packer) close() {
	_ = w.written() // nothing is on its way any more, or somebody has heard of another error
	for _, b := range [][]byte{w.buf, w.free} {
		if b != nil {
			packs.Put(&b)
		}
	}
	for _, b := range w.spare {
		frameBuffers.Put(&b)
	}
	w.spare = nil
}

// frameBuffers passes buffers from one packer to the next. Allocating them anew would dominate a small snapshot.
var frameBuffers = sync.Pool{New: func() any { b := make([]byte, 0, frameSize); return &b }}

// packs are buffers for packs.
var packs = sync.Pool{New: func() any { b := make([]byte, 0, packSize+frameSize); return &b }}

// write begins to write the pack that is open, and not empty, once the one before it is written.
func (w *packer) write(ctx context.Context) error {
	if err := w.written(); err != nil {
		return err
	}
	p := &pack{content: w.buf, refs: w.open, name: make(chan PackID, 1), done: make(chan error, 1)}
	w.sent, w.buf, w.open, w.free = p, w.free, nil, nil
	go func() {
		id := PackID(sha256.Sum256(p.content))
		p.name <- id
		p.done <- w.store(ctx, id, p.content)
	}()
	return nil
}

// store writes a pack and reads it back, so that no part refers to a pack that was never read. The read mirrors
// the upload, so only the upload limit applies.
func (w *packer) store(ctx context.Context, id PackID, content []byte) error {
	if err := put(ctx, w.bucket, packKey(id), content, false); err != nil {
		return err
	}
	if err := checkPack(ctx, w.bucket.Unlimited(), id); err != nil {
		return fmt.Errorf("cannot read back a new pack: %w", err)
	}
	return nil
}

// name fills in the refs into the pack on its way.
func (w *packer) name() {
	p := w.sent
	if p == nil || p.refs == nil {
		return
	}
	id := <-p.name
	for _, ref := range p.refs {
		ref.Pack = id
	}
	p.refs, w.sizes[id] = nil, int64(len(p.content))
}

// written waits for the pack that is on its way. After an error everything else fails, too: there are refs into
// what is not there.
func (w *packer) written() error {
	if w.sent == nil {
		return w.failed
	}
	w.failed = <-w.sent.done
	if w.failed == nil {
		w.name()
		w.bytes += int64(len(w.sent.content))
	}
	w.sent, w.free = nil, w.sent.content
	return w.failed
}

// kept waits until all packs that refs name are written.
func (w *packer) kept() error {
	if w.sent != nil && w.sent.refs != nil {
		return w.failed
	}
	return w.written()
}
