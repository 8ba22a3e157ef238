package memcache

import (
	"errors"
	"net"
	"os"
	"syscall"
	"time"

	"kai/node/internal/base/rawio"
)

// socket is a connection's transport: TCP or a Unix socket, TLS over either, or a net.Conn without a file descriptor,
// such as a net.Pipe. Only its methods ask what the net.Conn can do. Other goroutines may set deadlines and look for
// the client's close.
type socket struct {
	nc      net.Conn      // the bare connection, also under TLS
	source  *rawio.Source // nil without a file descriptor
	try     *rawio.Writer // like source
	tls     *tlsLayer     // nil for plaintext
	backlog *backlog      // nil except after a wait for the Store
	slot    *bufferSlot   // records when a write waits for the client

	vec        [2][]byte   // for writev
	bufs       net.Buffers // vec, as writev consumes it
	writeErr   error       // of the first write that failed; nothing is written after it
	halfClosed bool        // closeWrite has succeeded
}

func newSocket(nc net.Conn, slot *bufferSlot) socket {
	return socket{nc: nc, source: rawio.NewSource(nc), try: rawio.NewWriter(nc), slot: slot}
}

// isUnix reports whether the transport is a Unix socket, which has no resets and does not date its input.
func (s *socket) isUnix() bool {
	_, is := s.nc.(*net.UnixConn)
	return is
}

// peerAddr returns the address of the other end. The client of a Unix socket has none, so the socket's path stands in.
func (s *socket) peerAddr() net.Addr {
	if s.isUnix() {
		return s.nc.LocalAddr()
	}
	return s.nc.RemoteAddr()
}

// pollable reports whether the socket has a file descriptor, which poll and receive need.
func (s *socket) pollable() bool { return s.source != nil }

// poll calls step whenever there may be input, until step ends that or the read deadline passes.
func (s *socket) poll(step func() rawio.Then) error { return s.source.Serve(step) }

// receive returns the plaintext that has arrived, or syscall.EAGAIN. Only a step of poll may call it.
func (s *socket) receive(p []byte) (int, error) {
	if s.tls != nil {
		return s.tls.receive(p)
	}
	return s.receiveRaw(p)
}

// receiveRaw is receive below TLS. It returns the backlog first. The backlog remains until a call has reached the
// kernel, so that a short read from it is not mistaken for an empty socket.
func (s *socket) receiveRaw(p []byte) (int, error) {
	if b := s.backlog; b != nil {
		if b.failed || b.next < b.len() {
			return b.read(p)
		}
		s.releaseBacklog()
	}
	return s.source.Receive(p)
}

// buffered reports whether receive may have something to return of which the kernel will give no notice.
func (s *socket) buffered() bool { return s.backlog != nil || s.tls != nil && s.tls.pending() }

// midRecord reports whether a part of a TLS record has arrived.
func (s *socket) midRecord() bool { return s.tls != nil && s.tls.records.partial() }

// peerClosed reports whether the client has closed at least its sending half, even if input is still unread.
func (s *socket) peerClosed() bool { return s.pollable() && s.source.PeerClosed() }

// exhausted reports whether the client has closed, and all of its input has been received.
func (s *socket) exhausted() bool {
	if s.tls != nil {
		return s.tls.ended()
	}
	source := rawio.NewSource(s.nc) // Over is for one goroutine, and the sweep calls it on s.source
	return source != nil && source.Over()
}

// send writes replies and, without copying it, a value behind them, which may be empty.
func (s *socket) send(replies, value []byte) (int, error) {
	switch {
	case s.writeErr != nil:
		return 0, s.writeErr
	case s.tls != nil:
		return s.tls.send(replies, value)
	case len(value) == 0:
		return s.sendRaw(replies)
	}
	return s.sendBoth(replies, value)
}

// sendBoth writes plaintext with writev. It is apart from send to keep the stack of other writes small.
func (s *socket) sendBoth(replies, value []byte) (int, error) {
	s.vec = [2][]byte{replies, value}
	s.bufs = s.vec[:]
	s.slot.awaitClient()
	n, err := s.bufs.WriteTo(s.nc)
	s.slot.resume()
	s.vec, s.bufs = [2][]byte{}, nil
	return int(n), err
}

// sendRaw writes b below TLS.
func (s *socket) sendRaw(b []byte) (n int, err error) {
	if s.try != nil {
		n, err = s.try.TryWrite(b)
	}
	if err == nil && n < len(b) {
		var more int
		s.slot.awaitClient()
		more, err = s.nc.Write(b[n:])
		s.slot.resume()
		n += more
	}
	return n, err
}

// delivered reports whether the client's system has acknowledged all replies, and the last is at least minAge old.
// If the kernel cannot tell, the replies count as sent at the given time.
func (s *socket) delivered(latest time.Time, minAge time.Duration) bool {
	age, pending, known := s.lastSent()
	if !known {
		age = time.Since(latest)
	}
	return !pending && age >= minAge
}

// Setting a deadline fails only if the connection is closed, which the next read or write reports.

func (s *socket) readFor(d time.Duration)  { _ = s.nc.SetReadDeadline(time.Now().Add(d)) }
func (s *socket) writeUntil(end time.Time) { _ = s.nc.SetWriteDeadline(end) }
func (s *socket) interruptRead()           { _ = s.nc.SetReadDeadline(time.Unix(1, 0)) }
func (s *socket) interrupt()               { _ = s.nc.SetDeadline(time.Unix(1, 0)) }

// resetOnClose selects between a reset and an orderly close. Connections start with a reset, so that the end of the
// process, even by SIGKILL, does not leave them half open.
func (s *socket) resetOnClose(on bool) {
	tcp, ok := s.nc.(interface{ SetLinger(int) error })
	if !ok {
		return
	}
	seconds := -1
	if on {
		seconds = 0
	}
	_ = tcp.SetLinger(seconds) // it fails only if the connection has ended
}

// closeWrite closes the sending side in order, and reports whether it could. The socket can still be read.
func (s *socket) closeWrite() bool {
	if s.writeErr == nil {
		if s.tls != nil {
			s.tls.closeWrite()
		}
		s.writeErr = syscall.EPIPE // as the kernel would report, so that conn.survives also holds under TLS
	}
	half, ok := s.nc.(interface{ CloseWrite() error })
	s.halfClosed = ok && half.CloseWrite() == nil
	return s.halfClosed
}

// linger lets the client read its last replies, which a close with unread input would destroy. It discards input until
// the client closes too. It reports true if the client has its replies and stays.
func (s *socket) linger() (stays bool) {
	s.readFor(lingerFor)
	var discard [512]byte
	for n := 0; n < lingerBytes; {
		m, err := s.nc.Read(discard[:])
		if err != nil {
			_, pending, _ := s.lastSent()
			return errors.Is(err, os.ErrDeadlineExceeded) && !pending
		}
		n += m
	}
	return false
}
