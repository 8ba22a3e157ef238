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
	spool *spool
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
	if !c.socket.pollable() {
		return false
	}
	if c.socket.backlog == nil {
		c.socket.backlog = &backlog{spool: &c.server.spool, rest: make([]byte, 0, spoolBlock)}
	}
	b, began := c.socket.backlog, time.Now()
	// The quiet period starts again whenever the backlog reaches this length.
	busyAt := b.len() + smallBacklog
	for {
		quiet := monotonic()-c.startup.readAt >= int64(backlogQuiet) // first, because this goroutine may be delayed
		n, err := c.socket.source.Receive(b.rest[len(b.rest):spoolBlock])
		if b.rest = b.rest[:len(b.rest)+n]; b.len() >= busyAt {
			busyAt, c.startup.readAt = b.len()+spoolBlock, monotonic()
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
			b.failed = b.len() > maxBacklog || !b.spool.append(&b.front, b.rest)
			b.rest = b.rest[:0]
		}
		if b.failed || time.Since(began) > maxBacklogTime {
			b.failed = true
			b.spool.truncate(&b.front, 0)
			return true
		}
	}
}

// read returns the next bytes of the backlog.
func (b *backlog) read(p []byte) (n int, err error) {
	switch {
	case b.failed:
		return 0, errBacklog
	case b.next >= b.front.len():
		n = copy(p, b.rest[b.next-b.front.len():])
	default:
		n = min(len(p), b.front.len()-b.next)
		if b.spool.readAt(&b.front, b.next, p[:n]) != nil {
			return 0, errBacklog
		}
	}
	b.next += n
	return n, nil
}

// backlogFailed reports whether the end of the socket's input is unknown.
func (s *socket) backlogFailed() bool { return s.backlog != nil && s.backlog.failed }

func (s *socket) releaseBacklog() {
	if b := s.backlog; b != nil {
		b.spool.truncate(&b.front, 0)
		s.backlog = nil
	}
}
