package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"runtime"
	"slices"
	"sync"

	"github.com/klauspost/compress/zstd"
)

// packer gathers frames into packs, in the order in which they come. It compresses frames and writes packs in the
// background. It is not safe for concurrent use.
type packer struct {
	bucket  *Bucket
	tag     string                           // makes each pack another: prune may be deleting one with the same records
	giveWay func(ctx context.Context, n int) // see Options.GiveWay; nil: none
	number  int
	zips    chan *zstd.Encoder
	jobs    []*job // the oldest first
	queued  int    // raw bytes of jobs
	spare   [][]byte
	buf     []byte
	open    []*Ref           // in buf
	sizes   map[PackID]int64 // of those that refs name
	bytes   int64            // written, in all
	sent    []*pack          // being written, the oldest first
	failed  error            // of a pack that was not written: for good
	// recent holds the sizes of the last frames of records, from which their compression is estimated.
	recent struct{ raw, stored int }
}

// pack is one that is being written, until done is closed.
type pack struct {
	size int64
	refs []*Ref      // into it; nil: they have been told its name
	name chan PackID // comes first, since it takes no disk
	done chan struct{}
	err  error
}

// packsInFlight bounds the packs that a packer writes at once. Each takes two requests in sequence.
const packsInFlight = 4

// ahead is how many frames may wait for their compression, so that it goes on while records are read, and the other way round.
const ahead = 32

// aheadBytes bounds those frames if records are large.
const aheadBytes = 8 << 20

// job is a frame that is being compressed, until done is closed.
type job struct {
	ref        *Ref
	division   *division // nil unless the frame has records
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
	return w.addRecords(ctx, h, raw, nil, ref)
}

// addRecords is add for a frame that may be divided. d is filled in with ref's offset, at the latest by settle.
func (w *packer) addRecords(ctx context.Context, h header, raw []byte, d *division, ref *Ref) error {
	j := &job{ref: ref, division: d, raw: raw, frame: h.appendTo(w.buffer()), done: make(chan struct{})}
	w.jobs = append(w.jobs, j)
	go w.encode(ctx, j)
	w.queued += len(raw)
	return w.settle(ctx, ahead)
}

// encode compresses each block of a frame by itself. A reader of the whole frame decompresses them as one stream.
func (w *packer) encode(ctx context.Context, j *job) {
	defer close(j.done)
	var blocks []block
	if j.division == nil || len(j.division.cuts) == 0 {
		j.frame = w.compress(ctx, j.raw, j.frame)
	} else {
		from := 0
		for _, end := range append(slices.Clone(j.division.cuts), len(j.raw)) {
			k := block{offset: int64(len(j.frame)), rawOffset: int64(from), raw: int64(end - from)}
			j.frame = w.compress(ctx, j.raw[from:end], j.frame)
			k.length = int64(len(j.frame)) - k.offset
			blocks, from = append(blocks, k), end
		}
	}
	var nonce []byte
	var shift int64
	if key := w.bucket.Key; key != nil {
		j.frame = key.encrypt(nil, j.frame)
		nonce, shift = j.frame[len(sealedMagic):sealedHead], sealedHead
	}
	j.sum = sumOf(j.frame)
	for i := range blocks {
		k := &blocks[i]
		k.offset += shift
		k.sum = sumOf(j.frame[k.offset:][:k.length])
	}
	if blocks != nil {
		j.division.blocks, j.division.nonce = blocks, bytes.Clone(nonce)
	}
}

// rawFor estimates how many bytes of records compress to a size.
func (w *packer) rawFor(stored int) int {
	if w.recent.stored == 0 {
		return stored
	}
	return int(int64(stored) * int64(w.recent.raw) / int64(w.recent.stored))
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
	for len(w.jobs) > left || len(w.jobs) > 1 && w.queued > aheadBytes {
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
		w.jobs, w.queued = w.jobs[1:], w.queued-len(j.raw)
		if r := &w.recent; j.division != nil {
			r.raw, r.stored = r.raw-r.raw/16+len(j.raw), r.stored-r.stored/16+len(j.frame)
		}
		for _, b := range [][]byte{j.raw, j.frame} {
			if cap(b) <= 2*recordFrameSize && len(w.spare) < 2*ahead {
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
	return w.await(0)
}

// begin begins to write all that was added, and fills in the refs: they hold once their packs are done.
func (w *packer) begin(ctx context.Context) error {
	if err := w.settle(ctx, 0); err != nil {
		return err
	}
	if len(w.open) > 0 {
		if err := w.write(ctx); err != nil {
			return err
		}
	}
	for _, p := range w.sent {
		w.name(p)
	}
	return nil
}

// close discards what was not flushed, and releases the packer's buffers.
func (w *packer) close() {
	_ = w.await(0) // the caller has flushed, or has another error
	if buf := w.buf; buf != nil {
		packs.Put(&buf)
	}
	for _, b := range w.spare {
		frameBuffers.Put(&b)
	}
	w.spare = nil
}

// frameBuffers passes buffers from one packer to the next. Allocating them anew would dominate a small snapshot.
var frameBuffers = sync.Pool{New: func() any { b := make([]byte, 0, recordFrameSize); return &b }}

// packs are buffers for packs.
var packs = sync.Pool{New: func() any { b := make([]byte, 0, packSize+frameSize); return &b }}

// write begins to write the open pack, which is not empty, once there is room for it.
func (w *packer) write(ctx context.Context) error {
	others := packsInFlight - 1
	if w.bucket.Up != nil { // more packs would only queue at the limit, and delay a node that leaves
		others = 0
	}
	if err := w.await(others); err != nil {
		return err
	}
	content := w.buf
	p := &pack{size: int64(len(content)), refs: w.open, name: make(chan PackID, 1), done: make(chan struct{})}
	w.sent, w.buf, w.open = append(w.sent, p), nil, nil
	go func() {
		defer close(p.done)
		id := PackID(sha256.Sum256(content))
		p.name <- id
		if p.err = w.store(ctx, id, content); p.err == nil {
			packs.Put(&content)
		}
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

// name fills in the refs into p.
func (w *packer) name(p *pack) {
	if p.refs == nil {
		return
	}
	id := <-p.name
	for _, ref := range p.refs {
		ref.Pack = id
	}
	p.refs, w.sizes[id] = nil, p.size
}

// await waits until at most left packs are being written, and collects those that are done. After an error everything
// else fails too, because there are refs into a pack that does not exist.
func (w *packer) await(left int) error {
	for len(w.sent) > 0 {
		p := w.sent[0]
		if len(w.sent) > left {
			<-p.done
		}
		select {
		case <-p.done:
		default:
			return w.failed
		}
		if w.sent, w.failed = w.sent[1:], cmp.Or(w.failed, p.err); w.failed == nil {
			w.name(p)
			w.bytes += p.size
		}
	}
	return w.failed
}

// named returns the packs that refs name although they may not be written yet.
func (w *packer) named() []*pack {
	return slices.DeleteFunc(slices.Clone(w.sent), func(p *pack) bool { return p.refs != nil })
}
