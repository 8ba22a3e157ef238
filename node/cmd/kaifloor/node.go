//go:build linux

package main

import (
	"bytes"
	"encoding/binary"
	"net"
	"strconv"
	"sync"
	"sync/atomic"

	"kai/node/rawio"
	"kai/node/ring"
)

type node struct {
	self   int
	links  []*link // for requests, by node; nil for this one
	all    []*link // those, and the others' to this one
	log    *commitLog
	shards [64]struct {
		sync.Mutex
		values map[uint64][]byte // by the hash of the key
	}
}

// tally tells its waiter when enough answers have come; more may follow.
type tally struct {
	missing atomic.Int32
	waiter
}

func (t *tally) count() {
	if t.missing.Add(-1) == 0 {
		t.tell()
	}
}

// waiter is one of: a tally, a peer's request, a client's goroutine.
type waiter struct {
	tally *tally
	link  *link
	id    uint16
	wake  chan struct{}
}

func (w waiter) tell() {
	switch {
	case w.tally != nil:
		w.tally.count()
	case w.link != nil:
		w.link.answer(w.id, nil)
	default:
		w.wake <- struct{}{}
	}
}

func appendKey(dst, key []byte) []byte   { return append(append(dst, byte(len(key))), key...) }
func cutKey(b []byte) (key, rest []byte) { return b[1 : 1+b[0]], b[1+b[0]:] }

// with calls f under the lock of the map that key belongs in.
func (n *node) with(key []byte, f func(values map[uint64][]byte, hash uint64)) {
	hash := ring.Hash(key)
	s := &n.shards[hash%uint64(len(n.shards))]
	s.Lock()
	defer s.Unlock()
	if s.values == nil {
		s.values = map[uint64][]byte{}
	}
	f(s.values, hash)
}

func (n *node) accept(entry []byte, w waiter) {
	key, value := cutKey(entry)
	n.with(key, func(m map[uint64][]byte, h uint64) { m[h] = append(m[h][:0], value...) })
	n.log.put(entry, w)
}

// coordinate tells w when most of the nodes have entry in their logs.
func (n *node) coordinate(entry []byte, w waiter) {
	round := &tally{waiter: w}
	round.missing.Store(int32(len(n.links)/2 + 1))
	for _, l := range n.links {
		if l != nil {
			l.ask(accept, entry, round)
		}
	}
	n.accept(entry, waiter{tally: round})
}

func (n *node) flush() {
	for _, l := range n.all {
		l.flush()
	}
}

// read serves a link.
func (n *node) read(l *link) {
	var digests []byte
	receive(l.conn, func(in []byte) []byte {
		for len(in) >= head {
			size := head + int(binary.LittleEndian.Uint32(in))
			if size > len(in) {
				break
			}
			switch id, body := binary.LittleEndian.Uint16(in[4:]), in[head:size]; in[6] {
			case read:
				for digests = digests[:0]; len(body) > 0; {
					var key []byte
					key, body = cutKey(body)
					n.with(key, func(m map[uint64][]byte, h uint64) { digests = append(digests, byte(len(m[h]))) })
				}
				l.answer(id, digests)
			case mutate:
				n.coordinate(body, waiter{link: l, id: id})
			case accept:
				n.accept(body, waiter{link: l, id: id})
			case reply:
				l.answered(id).count()
			}
			in = in[size:]
		}
		n.flush()
		return in
	})
}

// serve answers a client's gets of one key and sets, all that one read has brought with one write.
func (n *node) serve(conn net.Conn) {
	w, batch := rawio.NewWriter(conn), &tally{waiter: waiter{wake: make(chan struct{}, 1)}}
	var out, keys, entry []byte
	receive(conn, func(in []byte) []byte {
		out, keys = out[:0], keys[:0]
		batch.missing.Store(1)
		near := n.links[(n.self+1)%len(n.links)]
		for {
			line, rest, whole := bytes.Cut(in, []byte("\r\n"))
			if !whole {
				break
			}
			if key, ok := bytes.CutPrefix(line, []byte("get ")); ok {
				in, keys, out = rest, appendKey(keys, key), n.appendValue(out, key)
				continue
			}
			key, _, _ := bytes.Cut(line[len("set "):], []byte(" "))
			size := must(strconv.Atoi(string(line[bytes.LastIndexByte(line, ' ')+1:])))
			if len(rest) < size+2 {
				break
			}
			in, entry, out = rest[size+2:], append(appendKey(entry[:0], key), rest[:size]...), append(out, "STORED\r\n"...)
			batch.missing.Add(1)
			if l := n.links[ring.Hash(key)%uint64(len(n.links))]; l != nil {
				near = l
				l.ask(mutate, entry, batch)
			} else {
				n.coordinate(entry, waiter{tally: batch})
			}
		}
		if near != nil && len(keys) > 0 {
			batch.missing.Add(1)
			near.ask(read, keys, batch)
		}
		n.flush()
		if batch.missing.Add(-1) != 0 {
			<-batch.wake
		}
		_ = write(conn, w, out) // the next read fails, too
		return in
	})
}

func (n *node) appendValue(out, key []byte) []byte {
	n.with(key, func(m map[uint64][]byte, h uint64) {
		if value, ok := m[h]; ok {
			out = strconv.AppendInt(append(append(append(out, "VALUE "...), key...), " 0 "...), int64(len(value)), 10)
			out = append(append(append(out, "\r\n"...), value...), "\r\n"...)
		}
	})
	return append(out, "END\r\n"...)
}
