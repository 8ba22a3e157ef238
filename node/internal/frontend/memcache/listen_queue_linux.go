package memcache

import (
	"math"
	"net"
	"syscall"

	"golang.org/x/sys/unix"

	"kai/node/internal/base/unixsocket"
)

// listenQueue is the kernel's queue of connections that have not been accepted. It admits a share of the attempts to
// connect. The kernel ignores the others, and their clients repeat them after a second. The zero value does nothing.
//
// A filter chooses the attempts. A shorter backlog would let some handshakes succeed for the client and then drop
// them, together with the noreply writes that the client has sent.
type listenQueue struct {
	raw syscall.RawConn
	// unixRaw replaces raw for a Unix socket, which admits every attempt.
	unixRaw syscall.RawConn
	share   float64
	// spare is a second descriptor while there is a filter, and otherwise 0. It can remove the filter from a
	// supervisor's socket after the node has closed its listener.
	spare int
}

// loadRandom is the address from which a socket filter reads a random number (SKF_AD_OFF + SKF_AD_RANDOM).
const loadRandom = 0xfffff000 + 56

// synFilter returns a socket filter that lets a share of the handshakes begin, and passes all other segments.
func synFilter(share float64) []unix.SockFilter {
	return []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, K: 13},          // TCP's flags
		{Code: unix.BPF_ALU | unix.BPF_AND | unix.BPF_K, K: 0x12},       // SYN and ACK
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: 0x2, Jf: 3}, // only SYN
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: loadRandom},
		{Code: unix.BPF_JMP | unix.BPF_JGE | unix.BPF_K, K: uint32(share * math.MaxUint32), Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: 0},
		{Code: unix.BPF_RET | unix.BPF_K, K: math.MaxUint32},
	}
}

// newListenQueue returns an open queue, even if a process that has crashed left a filter on a supervisor's socket.
func newListenQueue(ln net.Listener) listenQueue {
	raw := rawConnOf(ln)
	if _, isUnix := ln.Addr().(*net.UnixAddr); isUnix {
		return listenQueue{unixRaw: raw}
	}
	if tcpInfo(raw) == nil {
		return listenQueue{}
	}
	q := listenQueue{raw: raw}
	q.open()
	return q
}

// open admits all attempts.
func (q *listenQueue) open() { _ = q.admit(1) } // only a filter can fail

// admit sets the share, from 0 to 1, and keeps the connections that are queued. It fails if the kernel refuses the
// filter, as it does for Multipath TCP. The queue is then open, and later calls do nothing.
func (q *listenQueue) admit(share float64) (err error) {
	if q.raw == nil || share == q.share {
		return nil
	}
	q.share = share
	_ = q.raw.Control(func(fd uintptr) { // fails only if the listener is closed
		if share < 1 {
			code := synFilter(share)
			filter := unix.SockFprog{Len: uint16(len(code)), Filter: &code[0]}
			err = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &filter)
			if q.spare == 0 {
				spare, _ := unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 3) // -1 if descriptors have run out
				q.spare = max(spare, 0)
			}
		}
		if share == 1 || err != nil {
			detachFilter(fd)
		}
	})
	if (share == 1 || err != nil) && q.spare != 0 {
		detachFilter(uintptr(q.spare))
		_ = unix.Close(q.spare)
		q.spare = 0
	}
	if err != nil {
		*q = listenQueue{}
	}
	return err
}

func detachFilter(fd uintptr) {
	_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_DETACH_FILTER, 0) // fails only without a filter
}

// removeFilter removes the filter that a connection inherits from its listener. It would drop the handshake of a client
// that has lost its socket and connects from the same port, so that this connection would never be replaced.
func (s *socket) removeFilter() {
	if raw := rawConnOf(s.nc); raw != nil {
		_ = raw.Control(detachFilter) // fails only if the connection is closed
	}
}

// length returns the number of queued connections, which Linux reports as Unacked for a TCP listener. A Unix socket
// only shows whether there is one.
func (q *listenQueue) length() int {
	if q.unixRaw != nil && unixsocket.HasBacklog(q.unixRaw) {
		return 1
	}
	if info := tcpInfo(q.raw); info != nil {
		return int(info.Unacked)
	}
	return 0
}
