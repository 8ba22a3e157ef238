//go:build linux

package main

import (
	"encoding/binary"
	"errors"
	"net"
	"runtime"
	"sync"
	"syscall"

	"kai/node/rawio"
)

// A frame is: length of the body 4 | id 2 | kind 1 | body. Keys have their length before them, an entry is a key and its value.
const head = 7

const (
	read   byte = iota // keys
	mutate             // an entry, for its coordinator
	accept             // an entry
	reply
)

// link is one end of a connection between nodes; as with Kai, requests go one way on it and replies the other.
type link struct {
	conn net.Conn
	w    *rawio.Writer

	mu         sync.Mutex
	buf, spare []byte
	busy       bool
	pending    []*tally // by id
	free       []uint16
	gathered   int // requests in buf
}

func newLink(conn net.Conn) *link { return &link{conn: conn, w: rawio.NewWriter(conn)} }

// ask gathers a request, whose reply counts for t.
func (l *link) ask(kind byte, body []byte, t *tally) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.free) == 0 {
		l.free, l.pending = append(l.free, uint16(len(l.pending))), append(l.pending, nil)
	}
	id := l.free[len(l.free)-1]
	l.free, l.pending[id] = l.free[:len(l.free)-1], t
	l.gathered++
	l.gather(id, kind, body)
}

func (l *link) answer(id uint16, body []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.gather(id, reply, body)
}

func (l *link) gather(id uint16, kind byte, body []byte) {
	l.buf = binary.LittleEndian.AppendUint32(l.buf, uint32(len(body)))
	l.buf = append(append(binary.LittleEndian.AppendUint16(l.buf, id), kind), body...)
}

func (l *link) answered(id uint16) *tally {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.free = append(l.free, id)
	return l.pending[id]
}

// flush writes for all, after a yield if others wait for replies, as node/peer does.
func (l *link) flush() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.busy || len(l.buf) == 0 {
		return
	}
	l.busy = true
	if len(l.pending)-len(l.free) > l.gathered {
		l.mu.Unlock()
		runtime.Gosched()
		l.mu.Lock()
	}
	for len(l.buf) > 0 {
		l.buf, l.spare, l.gathered = l.spare[:0], l.buf, 0
		l.mu.Unlock()
		check(write(l.conn, l.w, l.spare))
		l.mu.Lock()
	}
	l.busy = false
}

func write(conn net.Conn, w *rawio.Writer, p []byte) error {
	n, err := w.TryWrite(p)
	if err == nil && n < len(p) {
		_, err = conn.Write(p[n:])
	}
	return err
}

// receive gives take what has come, after each read, until conn ends; take returns what it has left.
func receive(conn net.Conn, take func(in []byte) (rest []byte)) {
	defer conn.Close()
	src, buf, have := rawio.NewSource(conn), make([]byte, 64<<10), 0
	_ = src.Serve(func() rawio.Then { // no deadline, and nobody else closes
		if have == len(buf) {
			buf = append(buf, buf...)
		}
		n, err := src.Receive(buf[have:])
		if errors.Is(err, syscall.EAGAIN) {
			return rawio.Wait
		} else if err != nil {
			return rawio.End
		}
		full := have+n == len(buf)
		if have = copy(buf, take(buf[:have+n])); full {
			return rawio.Again
		}
		return rawio.Wait
	})
}
