package memcache

import (
	"io"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// TestVanishedClientsAreGivenUp: who vanishes while a reply is under way must not hold its place for the quarter of an hour that the kernel would go on sending.
func TestVanishedClientsAreGivenUp(t *testing.T) {
	s, addr := start(t, permissive(newModel()))
	nc := dial(t, addr)
	io.WriteString(nc, "version\r\n")
	expect(t, nc, "VERSION 1.6.27\r\n")
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.conns {
		raw, err := c.socket.nc.(syscall.Conn).SyscallConn()
		if err != nil {
			t.Fatal(err)
		}
		raw.Control(func(fd uintptr) {
			ms, err := unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT)
			if err != nil || ms != int(goneAfter/time.Millisecond) {
				t.Errorf("the kernel gives up after %d ms, %v", ms, err)
			}
		})
	}
}
