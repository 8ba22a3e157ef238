package memcache

import (
	"errors"
	"syscall"
	"time"
)

const (
	// smallBacklog is less input than any socket can receive, so it does not keep a close from arriving.
	smallBacklog = 4 << 10
	// backlogQuiet is how long a client must send less than a spoolBlock to count as having sent everything. A closed
	// socket sends what it has left as fast as the network allows. The time exceeds TCP's shortest retransmission.
	backlogQuiet = 250 * time.Millisecond
	backlogPoll  = 5 * time.Millisecond
	// maxBacklog and maxBacklogTime bound readBacklog for a client that keeps sending.
	maxBacklog     = 64 << 20
	maxBacklogTime = 5 * time.Second

	detailBacklog = "too much input was waiting when the node started; connect again"
	lineBacklog   = notApplied + detailBacklog + "\r\n"
)

// errBacklog ends a connection whose backlog could not be read to its end, or not be read back from the spool.
var errBacklog = errors.New(detailBacklog)

// backlog is input that was taken from the socket ahead of its turn. It is still encrypted if the connection uses TLS.
type backlog struct {
	front spooled
	rest  []byte // follows front; its capacity is one block
	next  int    // the offset of the first byte that the connection has not received
	// failed means that the end of the input is unknown, so nothing of it may be applied.
	failed bool
}

func (b *backlog) len() int { return b.front.len() + len(b.rest) }

// readBacklog reads ahead until the client has sent everything, and reports whether the input ends with a close. TCP
// delivers a close only behind the data, so a full receive buffer hides it. If readBacklog cannot find out, it marks
// the backlog as failed and reports true.
func (c *conn) readBacklog() (closed bool) {
	if c.backlog == nil {
		c.backlog = &backlog{rest: make([]byte, 0, spoolBlock)}
	}
	b, began := c.backlog, time.Now()
	// The quiet period starts again whenever the backlog reaches this length.
	busyAt := b.len() + smallBacklog
	for {
		quiet := monotonic()-c.early.readAt >= int64(backlogQuiet) // first, because this goroutine may be delayed
		n, err := c.source.Receive(b.rest[len(b.rest):spoolBlock])
		if b.rest = b.rest[:len(b.rest)+n]; b.len() >= busyAt {
			busyAt, c.early.readAt = b.len()+spoolBlock, monotonic()
		}
		switch {
		case err == syscall.EAGAIN:
			if quiet || c.long == nil && c.w+b.len() < smallBacklog {
				return false
			}
			b.failed = c.owner.ctx.Err() != nil // a stop does not wait for the client
			time.Sleep(backlogPoll)
		case err != nil:
			return true
		case len(b.rest) == spoolBlock:
			b.failed = b.len() > maxBacklog || !c.server.spool.append(&b.front, b.rest)
			b.rest = b.rest[:0]
		}
		if b.failed || time.Since(began) > maxBacklogTime {
			b.failed = true
			c.server.spool.truncate(&b.front, 0)
			return true
		}
	}
}

// receiveSocket is rawio.Source.Receive, but returns the backlog first. The backlog remains until a call has reached
// the socket, so that a short read from it is not mistaken for an empty socket.
func (c *conn) receiveSocket(p []byte) (int, error) {
	if c.backlog != nil {
		return c.receiveBacklog(p)
	}
	return c.source.Receive(p)
}

func (c *conn) receiveBacklog(p []byte) (n int, err error) {
	switch b := c.backlog; {
	case b.failed:
		return 0, errBacklog
	case b.next == b.len():
		c.releaseBacklog()
		return c.source.Receive(p)
	case b.next >= b.front.len():
		n = copy(p, b.rest[b.next-b.front.len():])
	default:
		n = min(len(p), b.front.len()-b.next)
		if c.server.spool.readAt(&b.front, b.next, p[:n]) != nil {
			return 0, errBacklog
		}
	}
	c.backlog.next += n
	return n, nil
}

func (c *conn) releaseBacklog() {
	if c.backlog != nil {
		c.server.spool.truncate(&c.backlog.front, 0)
		c.backlog = nil
	}
}
