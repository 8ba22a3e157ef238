package memcache

import (
	"bytes"
	"sync/atomic"
	"time"

	"kai/node/record"
)

const (
	// maxGetLine bounds a retrieval's line. It holds 267,000 keys of the greatest length.
	maxGetLine = 64 << 20
	// chunkBytes is the unit in which a long line is stored and accounted for.
	chunkBytes = 64 << 10
	// sharedChunks is the number of chunks that all connections share.
	sharedChunks = 32 << 20 / chunkBytes
	// chunkWait is how long a connection waits for a chunk before it refuses its request.
	chunkWait = 30 * time.Second
)

// lineBudget bounds the memory of all long lines of a server. When the shared chunks are used up, lines continue in
// the spool. If that is not possible, one connection at a time may continue up to maxGetLine. That connection never
// waits, so half-read lines cannot deadlock.
type lineBudget struct {
	shared    chan struct{} // one element for each shared chunk in use
	overdraft chan struct{} // capacity 1
	waiting   atomic.Int32
}

// longGet is a retrieval whose line exceeds maxLine, or a read buffer that cannot grow. The whole line is read before
// any key is answered: most clients read nothing until they have sent their request, so streaming the reply would
// deadlock on full socket buffers.
type longGet struct {
	chunks    []chunk
	spooled   spooled
	length    int  // of the line so far
	shared    int  // chunks taken from lineBudget.shared
	overdraft bool // holds lineBudget.overdraft
	refused   bool // an error was sent, and the rest of the line is discarded
	complete  bool // the line has ended

	deadline *time.Timer // for the end of the line
}

// chunk holds whole words of a long line, each after a space.
type chunk struct {
	words []byte // nil if they are in the spool
	block int    // their index in longGet.spooled
}

// newLongGet gives the client goneAfter to finish its line, because other connections need the memory. It uses a timer
// because setting and clearing a read deadline could undo the one that drain sets.
func (c *conn) newLongGet() *longGet {
	return &longGet{deadline: time.AfterFunc(goneAfter, func() {
		c.slot.stalled.Store(true)
		c.socket.interruptRead()
	})}
}

// readLongGet moves the buffered words of the line to c.long, and starts the retrieval at the end of the line. It
// reports false when it needs more bytes.
func (c *conn) readLongGet() bool {
	l := c.long
	if l.complete {
		c.releaseLongGet()
		c.long = nil
		return true
	}
	part, _, complete := bytes.Cut(c.in[c.r:c.w], []byte("\n"))
	size := len(part)
	if complete {
		size++
		part = bytes.TrimSuffix(part, []byte("\r"))
	} else if last := max(bytes.LastIndexByte(part, ' '), 0); size-last <= len(" \r")+record.MaxKey {
		part, size = part[:last], last // the last word may be incomplete
	}
	if !l.refused {
		if fault := c.storeWords(part); fault != "" {
			c.releaseLongGet()
			l.refused = true
			c.say(fault, false)
		}
	}
	c.r += size
	l.complete = complete
	if complete && !l.refused {
		l.deadline.Stop()
		c.command(c.nextChunk(), 0)
	}
	return complete
}

// storeWords appends the words of part to c.long, or returns the error line that refuses the request.
func (c *conn) storeWords(part []byte) (fault string) {
	l := c.long
	if l.length += len(part); l.length > maxGetLine {
		return lineGetTooLong
	}
	for w, rest := word(part); len(w) > 0; w, rest = word(rest) {
		if len(w) > record.MaxKey {
			return lineBadFormat
		}
		if n := len(l.chunks); n == 0 || len(l.chunks[n-1].words)+1+len(w) > cap(l.chunks[n-1].words) {
			if !c.addChunk() {
				return lineGetBusy
			}
		}
		last := &l.chunks[len(l.chunks)-1]
		last.words = append(append(last.words, ' '), w...)
	}
	return ""
}

// addChunk makes room for another word. Without memory in the budget, a chunk has the size of a spool block and moves
// to the spool when it is full, so that the connection holds only one such chunk.
func (c *conn) addChunk() bool {
	l, spool := c.long, &c.server.spool
	if n := len(l.chunks); n > 0 && cap(l.chunks[n-1].words) == spoolBlock {
		words := l.chunks[n-1].words
		for len(words) < spoolBlock {
			words = append(words, ' ')
		}
		if spool.append(&l.spooled, words) {
			l.chunks[n-1] = chunk{block: len(l.spooled.blocks) - 1}
			l.chunks = append(l.chunks, chunk{words: words[:0]})
			return true
		}
		if !c.tryChunk() && !c.awaitChunk() {
			return false
		}
		l.chunks[n-1].words = append(make([]byte, 0, chunkBytes), words...)
		return true
	}
	size := chunkBytes
	switch {
	case c.tryChunk():
	case spool.enabled():
		size = spoolBlock
	case !c.awaitChunk():
		return false
	}
	l.chunks = append(l.chunks, chunk{words: make([]byte, 0, size)})
	return true
}

// tryChunk accounts for one more chunk if that needs no wait.
func (c *conn) tryChunk() bool {
	if c.long.overdraft {
		return true
	}
	select {
	case c.server.lines.shared <- struct{}{}:
		c.long.shared++
		return true
	default:
		return false
	}
}

// awaitChunk accounts for one more chunk. The connection reads nothing while it waits, which slows the client down.
func (c *conn) awaitChunk() bool {
	l, budget := c.long, &c.server.lines
	budget.waiting.Add(1)
	defer budget.waiting.Add(-1)
	select {
	case budget.shared <- struct{}{}:
		l.shared++
	case budget.overdraft <- struct{}{}:
		l.overdraft = true
	case <-time.After(chunkWait):
		return false
	case <-c.owner.ctx.Done():
		return false
	}
	return true
}

// chunkAt returns the words of a remaining chunk, or nil if there are not that many. If the spool cannot be read, the
// connection ends without another byte, because END would report the lost keys as misses.
func (c *conn) chunkAt(i int) []byte {
	l := c.long
	if l == nil || i >= len(l.chunks) {
		return nil
	}
	words := l.chunks[i].words
	if words == nil {
		words = make([]byte, spoolBlock) // not reused: a batch may refer to several chunks
		if err := c.server.spool.read(&l.spooled, l.chunks[i].block, words); err != nil {
			c.socket.writeErr = err
			c.phase.on(eventClose)
			return nil
		}
	}
	return words
}

// nextChunk removes and returns the first chunk, or returns nil if none is left.
func (c *conn) nextChunk() []byte {
	words := c.chunkAt(0)
	if l := c.long; words != nil {
		l.chunks[0], l.chunks = chunk{}, l.chunks[1:]
	}
	return words
}

// releaseLongGet returns the memory of c.long to the budget.
func (c *conn) releaseLongGet() {
	l, budget := c.long, &c.server.lines
	l.deadline.Stop()
	for range l.shared {
		<-budget.shared
	}
	if l.overdraft {
		<-budget.overdraft
	}
	c.server.spool.truncate(&l.spooled, 0)
	l.chunks, l.shared, l.overdraft = nil, 0, false
}
