package memcache

import (
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"sync"
	"syscall"
	"time"

	"kai/node/internal/base/secure"
)

const (
	// handshakeRecord is the first byte of a TLS connection.
	handshakeRecord = 0x16
	// maxHandshakeBytes bounds what a client may send during its handshake, and so the memory that a stranger takes.
	// It also bounds later input that yields no data, because crypto/tls collects handshake messages at any time.
	maxHandshakeBytes = 32 << 10
	// recordHeader is the size of a record's type, version and length.
	recordHeader = 5
	// maxRecord is the most plaintext that one TLS record holds.
	maxRecord = 16 << 10
	// ciphertextBytes is the ciphertext that is collected for one write: a full reply buffer fits.
	ciphertextBytes = 2 * flushAt

	lineTLSRequired = "CLIENT_ERROR TLS required: turn on TLS in the client\r\n"
	lineTLSOff      = "CLIENT_ERROR TLS is off unless KAI_TLS_CERT_FILE is set\r\n"
)

var errHandshakeTooLong = fmt.Errorf("the client sent more than %d bytes", maxHandshakeBytes)

// tlsConfig returns nil if TLS is off. Each handshake uses the certificates that are current at its start.
func (s *Security) tlsConfig() *tls.Config {
	if s.Certificate == nil {
		return nil
	}
	shared := &tls.Config{}
	shared.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		config := &tls.Config{
			Certificates: []tls.Certificate{*s.Certificate()}, MinVersion: tls.VersionTLS12,
			DynamicRecordSizingDisabled: true, WrapSession: hello.Conn.(*tlsLayer).ticket.wrapSession(shared),
		}
		if s.ClientCAs != nil {
			config.ClientCAs, config.ClientAuth = s.ClientCAs(), tls.RequireAndVerifyClientCert
			if s.ClientCertOptional {
				config.ClientAuth = tls.VerifyClientCertIfGiven
			}
		}
		return config, nil
	}
	return shared
}

// negotiate runs the handshake if the client starts one, and reports whether the connection is to be served.
func (c *conn) negotiate() bool {
	s := c.server
	if s.guard == nil || s.guard.tls == nil {
		return true
	}
	switch isTLS, err := secure.StartsWithTLS(c.socket.nc); {
	case err != nil: // such as a health check
		return false
	case !isTLS:
		c.access.lacksTLS = s.opt.Security.tlsRequired() // its first request gets the error, in its own protocol
		return true
	case !c.worthHandshake():
		return false
	}
	s.mu.Lock()
	c.enlist()
	s.mu.Unlock()
	layer := &tlsLayer{Conn: c.socket.nc, socket: &c.socket, handshakeLeft: maxHandshakeBytes}
	layer.tls = tls.Server(layer, s.guard.tls)
	c.awaitMemory(handshakeBytes)
	c.slot.park()
	err := layer.tls.Handshake()
	c.slot.unpark()
	c.setBusy(0)
	if err != nil {
		if c.owner.ctx.Err() == nil {
			c.totals.n[sslHandshakeErrors].Add(1)
			c.refused(causeTLSHandshake, fmt.Sprintf("TLS handshake failed: %.200s", err), false)
		}
		if !c.access.expelled.Load() {
			c.phase.on(eventClose) // linger, so that the client reads the alert
		}
		return false
	}
	layer.established, layer.handshakeLeft = true, maxHandshakeBytes
	c.socket.tls, c.access.transport = layer, transportTLS
	layer.records.largest = 0 // tlsBytes covers the handshake's
	c.chargeRecords()
	c.startup.queued = false // only the start of the handshake was
	state := layer.tls.ConnectionState()
	if len(state.PeerCertificates) > 0 {
		c.access.transport = transportMutualTLS
	}
	if !state.DidResume {
		c.totals.n[sslNewSessions].Add(1)
	}
	return s.opt.Security.authRequired() || c.admit()
}

// tlsLayer runs TLS inside a connection's ordinary loop. The connection keeps waiting on the bare socket, with its
// deadlines, and calls receive and send in place of the socket's. tlsLayer is also the net.Conn below crypto/tls.
type tlsLayer struct {
	net.Conn
	socket *socket
	tls    *tls.Conn

	established   bool
	handshakeLeft int // of maxHandshakeBytes
	records       recordTracker
	ticket        lateTicket

	emptied   bool // the last read of the socket was short
	satisfied bool // receive has something to return, so the socket need not be read again once it is emptied
	ahead     [1]byte
	hasAhead  bool  // see ended
	err       error // follows the bytes that were received

	ciphertext *[]byte // collects the records of one send; nil outside it
	// recordByRecord saves that buffer while memory is short.
	recordByRecord bool
}

// wouldBlock is a temporary net.Error, after which crypto/tls keeps a partial record and can be called again.
type wouldBlock struct{}

func (wouldBlock) Error() string   { return "no input yet" }
func (wouldBlock) Timeout() bool   { return true }
func (wouldBlock) Temporary() bool { return true }

// Read blocks only during the handshake.
func (l *tlsLayer) Read(p []byte) (n int, err error) {
	switch {
	case l.established && l.emptied && l.satisfied:
		return 0, wouldBlock{}
	case l.handshakeLeft <= 0:
		return 0, errHandshakeTooLong
	case l.established:
		if n, err = l.socket.receiveRaw(p); err == syscall.EAGAIN {
			return 0, wouldBlock{}
		}
		l.emptied = n < len(p)
	default:
		n, err = l.Conn.Read(p[:min(len(p), l.handshakeLeft)])
	}
	l.handshakeLeft -= n
	l.records.advance(p[:n])
	return n, err
}

// receive is rawio.Source.Receive for plaintext. If it does not fill p, the socket was empty and no complete record
// is left, unless pending says otherwise.
func (l *tlsLayer) receive(p []byte) (n int, err error) {
	if l.emptied = false; l.hasAhead {
		n, l.hasAhead = copy(p, l.ahead[:]), false
	}
	for n < len(p) && l.err == nil {
		l.satisfied = n > 0
		m, err := l.tls.Read(p[n:])
		if m > 0 {
			l.handshakeLeft = maxHandshakeBytes
		}
		if n += m; errors.Is(err, wouldBlock{}) {
			break
		}
		l.err = err
	}
	switch {
	case n > 0:
		return n, nil
	case l.err != nil:
		return 0, l.err
	}
	return 0, syscall.EAGAIN
}

// pending reports that receive has something to return of which the socket will give no notice.
func (l *tlsLayer) pending() bool { return l.hasAhead || l.err != nil }

// ended is rawio.Source.Over for plaintext. It has to read ahead, because a client's last record announces its end.
func (l *tlsLayer) ended() bool {
	if !l.hasAhead {
		n, _ := l.receive(l.ahead[:])
		l.hasAhead = n > 0
	}
	return !l.hasAhead && l.err != nil
}

var ciphertextPool = sync.Pool{New: func() any { return new(make([]byte, 0, ciphertextBytes)) }}

// send encrypts and writes replies and a value behind them. crypto/tls would make a system call for each record.
func (l *tlsLayer) send(replies, value []byte) (n int, err error) {
	if len(replies) <= maxRecord && len(value) == 0 {
		return l.tls.Write(replies)
	}
	if !l.recordByRecord {
		l.ciphertext = ciphertextPool.Get().(*[]byte)
		l.socket.slot.awaitClient()
	}
	if n, err = l.tls.Write(replies); err == nil {
		var more int
		more, err = l.tls.Write(value)
		n += more
	}
	if l.ciphertext == nil {
		return n, err
	}
	if err == nil {
		err = l.writeCiphertext()
	}
	l.socket.slot.resume()
	ciphertextPool.Put(l.ciphertext)
	l.ciphertext = nil
	return n, err
}

// Write takes one record, or a flight of the handshake.
func (l *tlsLayer) Write(p []byte) (int, error) {
	record := l.ticket.arrange(p)
	if l.ciphertext == nil {
		if _, err := l.socket.sendRaw(record); err != nil {
			return 0, err
		}
		return len(p), nil
	}
	if len(*l.ciphertext)+len(record) > ciphertextBytes {
		if err := l.writeCiphertext(); err != nil {
			return 0, err
		}
	}
	*l.ciphertext = append(*l.ciphertext, record...)
	return len(p), nil
}

func (l *tlsLayer) writeCiphertext() error {
	_, err := l.Conn.Write(*l.ciphertext)
	*l.ciphertext = (*l.ciphertext)[:0]
	return err
}

// SetWriteDeadline keeps crypto/tls from replacing the connection's deadlines.
func (*tlsLayer) SetWriteDeadline(time.Time) error { return nil }

// closeWrite tells the client that no reply was cut off.
func (l *tlsLayer) closeWrite() {
	l.Conn.SetWriteDeadline(time.Now().Add(lingerFor))
	l.tls.CloseWrite()
}

// recordTracker follows the record boundaries in a TLS stream, so that half a record counts as a request under way.
type recordTracker struct {
	header [recordHeader]byte
	filled int // bytes of header
	left   int // bytes of the record's body

	largest int // of all bodies so far
}

func (r *recordTracker) advance(p []byte) {
	for len(p) > 0 {
		n := min(r.left, len(p))
		if r.left -= n; n == 0 {
			n = copy(r.header[r.filled:], p)
			if r.filled += n; r.filled == len(r.header) {
				r.filled, r.left = 0, int(binary.BigEndian.Uint16(r.header[3:]))
				r.largest = max(r.largest, r.left)
			}
		}
		p = p[n:]
	}
}

func (r *recordTracker) partial() bool { return r.filled > 0 || r.left > 0 }
