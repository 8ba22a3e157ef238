package memcache

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/time/rate"

	"kai/node/internal/base/beat"
)

// spoolBlock is the unit in which the spool is allocated. Every read buffer but the largest holds whole blocks.
const spoolBlock = baseBuffer

// spoolHangs is how long writes may be outstanding, with none completing, before the spool refuses further ones.
const spoolHangs = time.Second

var (
	errSpoolFull  = errors.New("the spool has reached its size limit, which is 0 while the disk hangs")
	errSpoolHangs = errors.New("an earlier write to the spool has not returned")
)

// spoolFile is an *os.File, except in tests.
type spoolFile interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
	syscall.Conn
}

// spool keeps the incomplete requests for which there is no memory. All connections share one unlinked file, so it
// takes one descriptor and leaves nothing behind after a crash. It is never synced.
type spool struct {
	dir    string // empty without a spool
	limit  func() int64
	logger *slog.Logger
	warn   rate.Sometimes

	mu     sync.Mutex
	file   spoolFile // nil until it is needed
	blocks uint32    // the file's length
	free   []uint32  // a stack of unused blocks that take disk space
	idle   int       // free[:idle] have been unused since the last trim
	holes  []uint32  // unused blocks that take none

	writers  int       // appends under way
	progress time.Time // when one last ended, or the first began
}

// spooled is one request's part of the spool.
type spooled struct {
	file   spoolFile
	blocks []uint32
}

func (e *spooled) len() int { return len(e.blocks) * spoolBlock }

func (s *spool) init(o *Options) {
	if o.SpoolBytes != nil {
		s.dir, s.limit, s.logger, s.warn.Interval = o.SpoolDir, o.SpoolBytes, o.Logger, time.Minute
	}
}

func (s *spool) enabled() bool { return s.dir != "" }

// append adds p, which is whole blocks, to e. If it reports false, e is unchanged.
func (s *spool) append(e *spooled, p []byte) bool {
	if !s.enabled() {
		return false
	}
	before := len(e.blocks)
	err := s.write(e, p)
	if err != nil {
		s.truncate(e, before)
		s.warn.Do(func() {
			s.logger.Warn("cannot keep incomplete requests on disk, so slow clients may delay others; "+
				"check the disk and its free space, and look for slow clients", "dir", s.dir, "error", err)
		})
	}
	return err == nil
}

// write is append without the cleanup. File I/O has no deadline, so it does not join writes that hang.
func (s *spool) write(e *spooled, p []byte) (err error) {
	s.mu.Lock()
	if s.writers == 0 {
		s.progress = time.Now()
	} else if time.Since(s.progress) >= spoolHangs {
		s.mu.Unlock()
		return errSpoolHangs
	}
	s.writers++
	s.mu.Unlock()
	for ; len(p) > 0 && err == nil; p = p[spoolBlock:] {
		if err = s.allocate(e); err == nil {
			_, err = e.file.WriteAt(p[:spoolBlock], int64(e.blocks[len(e.blocks)-1])*spoolBlock)
		}
	}
	s.mu.Lock()
	s.writers, s.progress = s.writers-1, time.Now()
	s.mu.Unlock()
	return err
}

// used counts the blocks that requests hold, or that trim is working on. s.mu is held.
func (s *spool) used() int { return int(s.blocks) - len(s.free) - len(s.holes) }

// allocate adds one block to e.
func (s *spool) allocate(e *spooled) error {
	limit := s.limit()
	s.mu.Lock()
	if int64(s.used()+1)*spoolBlock > limit {
		s.mu.Unlock()
		return errSpoolFull
	}
	if n := len(s.free) - 1; n >= 0 {
		e.blocks, s.free, s.idle = append(e.blocks, s.free[n]), s.free[:n], min(s.idle, n)
	} else if n := len(s.holes) - 1; n >= 0 {
		e.blocks, s.holes = append(e.blocks, s.holes[n]), s.holes[:n]
	} else {
		e.blocks = append(e.blocks, s.blocks)
		s.blocks++
	}
	e.file = s.file
	s.mu.Unlock()
	if e.file != nil {
		return nil
	}
	return s.open(e)
}

// open creates the file, unless another connection does so first. The block that e holds keeps trim from closing it.
func (s *spool) open(e *spooled) error {
	file, err := os.CreateTemp(s.dir, "spool-")
	if err != nil {
		return err
	}
	if err := os.Remove(file.Name()); err != nil {
		return errors.Join(err, file.Close())
	}
	s.mu.Lock()
	if s.file == nil {
		s.file = file
	}
	e.file = s.file
	s.mu.Unlock()
	if e.file != file {
		return file.Close()
	}
	return nil
}

// read fills p with whole blocks of e, beginning with block first.
func (s *spool) read(e *spooled, first int, p []byte) error {
	return s.readAt(e, first*spoolBlock, p)
}

// readAt fills p with the bytes of e from offset on.
func (s *spool) readAt(e *spooled, offset int, p []byte) error {
	for len(p) > 0 {
		block, within := e.blocks[offset/spoolBlock], offset%spoolBlock
		n, err := e.file.ReadAt(p[:min(len(p), spoolBlock-within)], int64(block)*spoolBlock+int64(within))
		if err != nil {
			s.logger.Error("cannot read a request back from disk, so its connection is closed; check the disk",
				"dir", s.dir, "error", err)
			return err
		}
		p, offset = p[n:], offset+n
	}
	return nil
}

// truncate frees all but the first keep blocks of e.
func (s *spool) truncate(e *spooled, keep int) {
	if len(e.blocks) == keep {
		return
	}
	s.mu.Lock()
	s.free = append(s.free, e.blocks[keep:]...)
	s.mu.Unlock()
	e.blocks = e.blocks[:keep]
}

// keepTrimmed trims the spool until ctx ends. It needs its own goroutine, because the disk may hang.
func (s *spool) keepTrimmed(ctx context.Context) {
	for s.enabled() && beat.Wait(ctx, lookEvery) {
		s.trim()
	}
}

// trim returns space to the file system: the whole file if no block is in use, and otherwise the blocks that have been
// unused since the last call.
func (s *spool) trim() {
	s.mu.Lock()
	file := s.file
	if s.used() == 0 {
		s.file, s.blocks, s.free, s.idle, s.holes = nil, 0, nil, 0, nil
		s.mu.Unlock()
		if file != nil {
			_ = file.Close() // nothing in it is needed
		}
		return
	}
	idle := slices.Clone(s.free[:s.idle]) // they count as used meanwhile, so nobody writes them or closes the file
	s.free = slices.Delete(s.free, 0, s.idle)
	s.idle = len(s.free)
	s.mu.Unlock()

	slices.Sort(idle)
	for rest := idle; len(rest) > 0 && file != nil; {
		n := 1
		for n < len(rest) && rest[n] == rest[n-1]+1 {
			n++
		}
		punchHole(file, int64(rest[0])*spoolBlock, int64(n)*spoolBlock)
		rest = rest[n:]
	}
	s.mu.Lock()
	s.holes = append(s.holes, idle...)
	s.mu.Unlock()
}
