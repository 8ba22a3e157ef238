package memcache

import (
	"errors"
	"log/slog"
	"os"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// spoolBlock is the unit in which the spool is allocated. Every read buffer but the largest holds whole blocks.
const spoolBlock = baseBuffer

var errSpoolFull = errors.New("the spool has reached its size limit")

// spool keeps the incomplete requests for which there is no memory. All connections share one unlinked file, so it
// takes one descriptor and leaves nothing behind after a crash. It is never synced.
type spool struct {
	dir    string // empty without a spool
	limit  func() int64
	logger *slog.Logger
	warn   rate.Sometimes

	mu     sync.Mutex
	file   *os.File // nil until it is needed
	blocks uint32   // the file's length
	free   []uint32
}

// spooled is one request's part of the spool.
type spooled struct {
	file   *os.File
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
	var err error
	for ; len(p) > 0 && err == nil; p = p[spoolBlock:] {
		if err = s.allocate(e); err == nil {
			_, err = e.file.WriteAt(p[:spoolBlock], int64(e.blocks[len(e.blocks)-1])*spoolBlock)
		}
	}
	if err != nil {
		s.truncate(e, before)
		s.warn.Do(func() {
			s.logger.Warn("cannot keep incomplete requests on disk, so slow clients may delay others; "+
				"check the free disk space, and look for slow clients", "dir", s.dir, "error", err)
		})
	}
	return err == nil
}

// allocate adds one block to e.
func (s *spool) allocate(e *spooled) error {
	limit := s.limit()
	s.mu.Lock()
	if n := len(s.free); n > 0 {
		e.blocks, s.free = append(e.blocks, s.free[n-1]), s.free[:n-1]
	} else if int64(s.blocks+1)*spoolBlock <= limit {
		e.blocks = append(e.blocks, s.blocks)
		s.blocks++
	} else {
		s.mu.Unlock()
		return errSpoolFull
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
	for i, block := range e.blocks[first : first+len(p)/spoolBlock] {
		if _, err := e.file.ReadAt(p[i*spoolBlock:][:spoolBlock], int64(block)*spoolBlock); err != nil {
			s.logger.Error("cannot read a request back from disk, so its connection is closed; check the disk",
				"dir", s.dir, "error", err)
			return err
		}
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

// trim returns the file's space to the file system if no block is in use.
func (s *spool) trim() {
	var unused *os.File
	s.mu.Lock()
	if len(s.free) == int(s.blocks) {
		unused, s.file, s.blocks, s.free = s.file, nil, 0, nil
	}
	s.mu.Unlock()
	if unused != nil {
		_ = unused.Close() // nothing in it is needed
	}
}
