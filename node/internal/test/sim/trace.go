package sim

import (
	"fmt"
	"hash/crc32"
	"sync"
	"sync/atomic"
	"time"
)

// tracing, if set, receives the frames and the logs of all clusters in the process.
var tracing atomic.Pointer[trace]

// trace is a checksum of everything that was written to it, in order and with its times.
type trace struct {
	mu     sync.Mutex
	events int
	sum    uint64
}

func (t *trace) add(content []byte, from, to int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.events++
	t.sum = mix(t.sum, uint64(time.Now().UnixNano()), uint64(from), uint64(to), uint64(crc32.ChecksumIEEE(content)))
}

// Write adds a line of a log.
func (t *trace) Write(line []byte) (int, error) {
	t.add(line, -1, -1)
	return len(line), nil
}

func (t *trace) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return fmt.Sprintf("%d frames and log lines with the sum %016x", t.events, t.sum)
}
