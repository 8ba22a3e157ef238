//go:build linux

package main

import (
	"cmp"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"time"

	"kai/node/rawio"
)

const (
	logBytes = 16 << 20 // written round and round
	block    = 4096
)

// commitLog writes as the store's does: all that came meanwhile at once, over blocks that were written before.
type commitLog struct {
	file    *os.File
	durable bool
	wake    chan struct{}

	mu      sync.Mutex
	batch   []byte
	waiters []waiter
}

func openLog(dir string, durable bool) *commitLog {
	name, flags := filepath.Join(dir, "log"), os.O_WRONLY
	check(os.MkdirAll(dir, 0o700))
	check(os.WriteFile(name, make([]byte, logBytes), 0o600))
	if durable {
		flags |= syscall.O_DIRECT
	}
	c := &commitLog{file: must(os.OpenFile(name, flags, 0)), durable: durable, wake: make(chan struct{}, 1)}
	check(c.file.Sync())
	return c
}

// put has w told when entry is written.
func (c *commitLog) put(entry []byte, w waiter) {
	c.mu.Lock()
	c.batch, c.waiters = append(c.batch, entry...), append(c.waiters, w)
	first := len(c.waiters) == 1
	c.mu.Unlock()
	if first {
		c.wake <- struct{}{}
	}
}

// run commits for ever, and calls flush after each batch. A pause after each sync stands for the store's pacer:
// FLOOR_PAUSE, whose default is the best of those tried (node/DESIGN.md).
func (c *commitLog) run(flush func()) {
	pause := must(time.ParseDuration(cmp.Or(os.Getenv("FLOOR_PAUSE"), "500us")))
	aligned := must(syscall.Mmap(-1, 0, logBytes, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE))
	fd, at := c.file.Fd(), 0
	var waiters []waiter
	for range c.wake {
		c.mu.Lock()
		size := copy(aligned, c.batch)
		c.batch, c.waiters, waiters = c.batch[:0], waiters[:0], c.waiters
		c.mu.Unlock()
		if at+size > logBytes {
			at = 0
		}
		if c.durable {
			size = (size + block - 1) &^ (block - 1)
			check(rawio.WriteSync(fd, aligned[:size], int64(at)))
		} else {
			must(rawio.WriteAt(c.file, fd, aligned[:size], int64(at)))
		}
		at += size
		for _, w := range waiters {
			w.tell()
		}
		flush()
		if c.durable {
			time.Sleep(pause)
		}
		runtime.Gosched() // who was just told may have more
	}
}
