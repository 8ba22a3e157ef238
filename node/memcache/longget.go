package memcache

import (
	"bytes"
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

// lineBudget bounds the memory of all long lines of a server. When the shared chunks are used up, one connection at a
// time may continue up to maxGetLine. That connection never waits, so half-read lines cannot deadlock.
type lineBudget struct {
	shared    chan struct{} // one element for each shared chunk in use
	overdraft chan struct{} // capacity 1
}

// longGet is a retrieval whose line exceeds maxLine. The whole line is read before any key is answered: most clients
// read nothing until they have sent their request, so streaming the reply would deadlock on full socket buffers.
type longGet struct {
	chunks    [][]byte // whole words, each after a space
	length    int      // of the line so far
	shared    int      // chunks taken from lineBudget.shared
	overdraft bool     // holds lineBudget.overdraft
	refused   bool     // an error was sent, and the rest of the line is discarded
	complete  bool     // the line has ended

	deadline *time.Timer // for the end of the line
}

// newLongGet gives the client goneAfter to finish its line, because other connections need the memory. It uses a timer
// because setting and clearing a read deadline could undo the one that drain sets.
func (c *conn) newLongGet() *longGet {
	return &longGet{deadline: time.AfterFunc(goneAfter, func() {
		c.stalled.Store(true)
		c.nc.SetReadDeadline(time.Unix(1, 0))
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
		c.command(l.nextChunk(), 0)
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
		if n := len(l.chunks); n == 0 || len(l.chunks[n-1])+1+len(w) > chunkBytes {
			if !c.reserveChunk() {
				return lineGetBusy
			}
			l.chunks = append(l.chunks, make([]byte, 0, chunkBytes))
		}
		chunk := &l.chunks[len(l.chunks)-1]
		*chunk = append(append(*chunk, ' '), w...)
	}
	return ""
}

// reserveChunk accounts for one more chunk. The connection reads nothing while it waits, which slows the client down.
func (c *conn) reserveChunk() bool {
	l, budget := c.long, &c.server.lines
	if l.overdraft {
		return true
	}
	select {
	case budget.shared <- struct{}{}:
		l.shared++
		return true
	default:
	}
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

// nextChunk removes and returns the first chunk, or returns nil if none is left.
func (l *longGet) nextChunk() []byte {
	if len(l.chunks) == 0 {
		return nil
	}
	chunk := l.chunks[0]
	l.chunks[0], l.chunks = nil, l.chunks[1:]
	return chunk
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
	l.chunks, l.shared, l.overdraft = nil, 0, false
}
