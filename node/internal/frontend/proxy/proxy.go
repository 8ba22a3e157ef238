// Package proxy reads the PROXY protocol header, version 1 or 2, that a load balancer sends before a client's bytes.
// It consumes exactly the header, so that the rest of the connection is served from the bare socket.
package proxy

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"github.com/pires/go-proxyproto"

	"kai/node/internal/base/secure"
)

const (
	// headerTimeout is how long the rest of a header may take after its first byte.
	headerTimeout = 5 * time.Second
	// maxV1 is the longest header of version 1, and fixedV2 the part of version 2 that ends with the length.
	maxV1   = 107
	fixedV2 = 16
)

var (
	errUntrusted = errors.New("PROXY header from an address that is not in KAI_PROXY_PROTOCOL_FROM")
	errSignature = errors.New("unknown signature")
)

// Trusted is the addresses that may send a header.
type Trusted []netip.Prefix

// Client waits for the first byte of conn and reads the header if one starts there: no memcache request starts like
// one. It returns the client that the header names, or else conn's peer. It sets no deadline on conn and respects the
// caller's. The error is io.EOF if the connection ended, or reached that deadline, before its first byte.
func (t Trusted) Client(conn net.Conn) (net.Addr, error) {
	peer, isTCP := conn.RemoteAddr().(*net.TCPAddr)
	if _, isSocket := conn.(syscall.Conn); !isTCP || !isSocket {
		return conn.RemoteAddr(), nil
	}
	first, err := secure.FirstByte(conn)
	switch {
	case err != nil:
		return nil, io.EOF
	case first != proxyproto.SIGV1[0] && first != proxyproto.SIGV2[0]:
		return peer, nil
	case !t.contains(peer):
		return nil, errUntrusted
	}
	stalled := time.AfterFunc(headerTimeout, func() { _ = conn.SetReadDeadline(time.Unix(1, 0)) })
	header, err := readHeader(conn)
	switch {
	case !stalled.Stop():
		return nil, fmt.Errorf("PROXY header incomplete after %s", headerTimeout)
	case errors.Is(err, io.EOF):
		return nil, errors.New("PROXY header incomplete")
	case err != nil:
		return nil, errors.New("invalid PROXY header") // the library's errors may quote the client's bytes
	}
	if client, ok := header.SourceAddr.(*net.TCPAddr); ok && header.Command.IsProxy() {
		return client, nil
	}
	return peer, nil // the balancer's own connection, such as a health check
}

// Skip discards the header, if there is one, from a connection that carries HTTP or TLS. Since POST starts like a
// header, Skip may consume the first bytes of a plaintext request, which it returns. The caller sets the deadline.
func (t Trusted) Skip(conn net.Conn) (consumed []byte, err error) {
	peer, isTCP := conn.RemoteAddr().(*net.TCPAddr)
	if _, isSocket := conn.(syscall.Conn); !isTCP || !isSocket {
		return nil, nil
	}
	first, err := secure.FirstByte(conn)
	if err != nil || first != proxyproto.SIGV1[0] && first != proxyproto.SIGV2[0] {
		return nil, nil // the caller's own read meets the error again
	}
	start := make([]byte, len(proxyproto.SIGV1))
	n, err := io.ReadFull(conn, start)
	switch {
	case err != nil, !bytes.Equal(start, proxyproto.SIGV1) && !bytes.HasPrefix(proxyproto.SIGV2, start):
		return start[:n], nil
	case !t.contains(peer):
		return nil, errUntrusted
	}
	if _, err := readHeader(io.MultiReader(bytes.NewReader(start), conn)); err != nil {
		return nil, errors.New("invalid or incomplete PROXY header")
	}
	return nil, nil
}

func (t Trusted) contains(peer *net.TCPAddr) bool {
	ip := peer.AddrPort().Addr().Unmap().WithZone("")
	return slices.ContainsFunc(t, func(p netip.Prefix) bool { return p.Contains(ip) })
}

// readHeader gives the library a copy of the header, because its buffered reader would read past it.
func readHeader(r io.Reader) (*proxyproto.Header, error) {
	var header bytes.Buffer
	more := func(n int) error {
		_, err := io.CopyN(&header, r, int64(n))
		return err
	}
	err := more(len(proxyproto.SIGV1))
	switch {
	case err != nil:
	case bytes.Equal(header.Bytes(), proxyproto.SIGV1):
		for err == nil && header.Len() < maxV1 && !bytes.HasSuffix(header.Bytes(), []byte("\n")) {
			err = more(1)
		}
	case bytes.HasPrefix(proxyproto.SIGV2, header.Bytes()):
		if err = more(fixedV2 - header.Len()); err != nil {
			break
		}
		length := binary.BigEndian.Uint16(header.Bytes()[fixedV2-2:])
		if length > proxyproto.MaxV2HeaderSize {
			return nil, proxyproto.ErrInvalidLength
		}
		err = more(int(length))
	default:
		err = errSignature
	}
	if err != nil {
		return nil, err
	}
	return proxyproto.Read(bufio.NewReaderSize(&header, header.Len()))
}
