package fleet

import (
	"errors"
	"io"
	"math/rand/v2"
	"sync"

	"kai/node/internal/bucket/load"
)

// scratch is member.Options.Scratch.
func (p *process) scratch() (load.Scratch, error) {
	f := p.machine.fleet
	if !f.Copies {
		return nil, errors.ErrUnsupported
	}
	f.count("local copies of a snapshot")
	return &scratchFile{faults: f.CopyFaults}, nil
}

// scratchFile is a temporary file in memory.
type scratchFile struct {
	faults int // percent of the reads

	mu      sync.Mutex
	content []byte
}

func (f *scratchFile) WriteAt(p []byte, at int64) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.content = append(f.content, make([]byte, max(0, int(at)+len(p)-len(f.content)))...)
	return copy(f.content[at:], p), nil
}

func (f *scratchFile) ReadAt(p []byte, at int64) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if int(at) >= len(f.content) {
		return 0, io.EOF
	}
	var end error
	if n := copy(p, f.content[at:]); n < len(p) {
		p, end = p[:n], io.EOF
	}
	if rand.IntN(100) < f.faults {
		if rand.IntN(2) == 0 {
			clear(p)
			return 0, errDisk
		}
		p[rand.IntN(len(p))] ^= 1
	}
	return len(p), end
}

func (f *scratchFile) Sync() error { return nil }

func (f *scratchFile) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.content = nil
	return nil
}
