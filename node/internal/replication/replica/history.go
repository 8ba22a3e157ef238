package replica

import (
	"encoding/binary"
	"sync/atomic"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
)

// history is the change index: the most recent writes and purges of each leaf, in a fixed amount of memory.
//
// It needs no position or clock that replicas agree on. Undoing a leaf's writes one by one yields the sums that it
// had before, and a sum identifies a set of records. Reaching a sum therefore proves that only the undone keys differ
// from that set. A write that is missing here cannot cause a wrong answer: the sum is then not reached.
//
// The stripe with a leaf's number guards the leaf's head and the log with that number.
type history struct {
	logs  [stripes]changeLog
	heads []atomic.Pointer[[message.Leaves]head] // by partition, made on first use
	size  int                                    // of each log; 0 disables the index
}

// changeLog is a circular buffer of entries. Positions only grow; an entry is never split.
//
//	distance to the leaf's previous entry 4 | term before 8 | term after 8 | holds before 4 | key length 1 | key
type changeLog struct {
	buf []byte
	end uint64
}

const (
	entryHead = 25
	// minLog holds an entry with the longest key.
	minLog = 512
	// A leaf logs at most leafBurst writes in a window of 2^windowShift ns, about a minute. A hot key would otherwise
	// displace the history of the same leaf in all other partitions.
	leafBurst   = 32
	windowShift = 36
	// maxUndone bounds the time for which a question holds a stripe.
	maxUndone = 1024
)

// head is the position of a leaf's newest entry (48 bits), its window (8), and the entries in that window (8).
type head uint64

func (h *history) init(partitions, bytes int) {
	if bytes > 0 {
		h.heads, h.size = make([]atomic.Pointer[[message.Leaves]head], partitions), max(bytes/stripes, minLog)
	}
}

// has reports whether an entry starts at pos and was not overwritten.
func (l *changeLog) has(pos uint64) bool { return pos != 0 && l.end-pos <= uint64(len(l.buf)) }

// add notes that c is durable. The key's stripe is locked. Only the first write to a stripe or partition allocates.
func (h *history) add(c *commit, now time.Duration) {
	if h.size == 0 {
		return
	}
	if h.heads[c.p].Load() == nil {
		h.heads[c.p].CompareAndSwap(nil, new([message.Leaves]head))
	}
	leaf := message.Leaf(c.hash)
	at, log := &h.heads[c.p].Load()[leaf], &h.logs[leaf]
	previous, window, count := uint64(*at>>16), uint8(now>>windowShift), uint8(*at)
	if window != uint8(*at>>8) {
		count = 0
	}
	if count == leafBurst {
		*at &= 0xffff // the history ends here
		return
	}
	size := uint64(h.size)
	if log.buf == nil {
		log.buf, log.end = make([]byte, size), size
	}
	n, offset := uint64(entryHead+len(c.key)), log.end%size
	if offset+n > size {
		log.end, offset = log.end+size-offset, 0
	}
	pos, distance := log.end, uint32(0)
	if log.end += n; log.has(previous) {
		distance = uint32(pos - previous)
	}
	e := log.buf[offset : offset+n]
	binary.LittleEndian.PutUint32(e, distance)
	binary.LittleEndian.PutUint64(e[4:], c.term)
	binary.LittleEndian.PutUint64(e[12:], c.term+c.change)
	binary.LittleEndian.PutUint32(e[20:], c.before)
	e[24] = byte(len(c.key))
	copy(e[entryHead:], c.key)
	*at = head(pos<<16 | uint64(window)<<8 | uint64(count+1))
}

// logged is an entry of a changeLog.
type logged struct {
	message.Change        // the key aliases the log
	after          uint64 // the key's term after the write; 0 for a purge
}

// undo calls yield with a leaf's entries, newest first, until it returns false. The leaf's stripe is locked.
func (h *history) undo(p ring.Partition, leaf int, yield func(logged) bool) {
	if h.size == 0 || h.heads[p].Load() == nil {
		return
	}
	log, pos := &h.logs[leaf], uint64(h.heads[p].Load()[leaf]>>16)
	for n := 0; n < maxUndone && log.has(pos); n++ {
		e := log.buf[pos%uint64(h.size):]
		entry := logged{after: binary.LittleEndian.Uint64(e[12:]), Change: message.Change{
			Key: e[entryHead:][:e[24]], Term: binary.LittleEndian.Uint64(e[4:]),
			Holds: binary.LittleEndian.Uint32(e[20:]),
		}}
		distance := binary.LittleEndian.Uint32(e)
		if !yield(entry) || distance == 0 {
			return
		}
		pos -= uint64(distance)
	}
}
