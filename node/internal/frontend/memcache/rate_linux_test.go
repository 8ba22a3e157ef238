package memcache

import (
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"kai/node/internal/test/mutant"
	"kai/node/internal/test/testwait"
)

// slowedUser is a server on a socket, whose user cart has a limit of requests.
type slowedUser struct {
	addr string
	file *userFile
}

func startSlowed(t *testing.T, perSecond int, timeout time.Duration) slowedUser {
	file, o := newUserFile(t, withLimits(fmt.Sprint("requests ", perSecond))), permissive(newModel())
	o.Security.Users, o.RequestTimeout = file.Load, timeout
	_, addr := start(t, o)
	return slowedUser{addr, file}
}

func (s slowedUser) send(t *testing.T, request string) *net.TCPConn {
	nc := dial(t, s.addr)
	sendText(t, nc, login("cart pw"))
	expect(t, nc, lineStored)
	sendText(t, nc, request)
	return nc
}

// halfClose sends a request, closes the sending half, and returns the replies.
func (s slowedUser) halfClose(t *testing.T, request string) string {
	nc := s.send(t, request)
	if err := nc.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	replies, err := io.ReadAll(nc)
	if err != nil {
		t.Fatal(err)
	}
	return string(replies)
}

// awaitEnd returns the user's requests once its connections have ended.
func (s slowedUser) awaitEnd(t *testing.T) uint64 {
	testwait.Until(t, "the connection has ended", func() bool {
		_, usage := s.file.cart()
		return usage.Connections == 0
	})
	_, usage := s.file.cart()
	return usage.Requests
}

// appended returns the number of bytes that have been appended to cart:1.
func (s slowedUser) appended(t *testing.T) (n int) {
	_, _ = fmt.Sscanf(talk(t, s.addr, appLogin+"mg cart:1 s\r\n"), lineStored+"HD s%d", &n) // a miss leaves 0
	return n
}

// abandonedCommands would take much longer at the rates of these tests than any test may.
const abandonedCommands = 1000

func closeAfterQuietWrites(t *testing.T) error {
	for _, command := range []string{"append cart:1 0 0 1 noreply\r\nv\r\n", "ms cart:1 1 MA q\r\nv\r\n"} {
		s := startSlowed(t, 1, 0)
		_ = s.send(t, "set cart:1 0 0 0 noreply\r\n\r\n"+strings.Repeat(command, abandonedCommands)).Close()
		s.awaitEnd(t)
		if n := s.appended(t); n != abandonedCommands {
			return fmt.Errorf("%q: the Store holds %d of %d writes", command, n, abandonedCommands)
		}
	}
	return nil
}

func TestQuietWritesBeforeACloseRunAtOnce(t *testing.T) {
	if err := closeAfterQuietWrites(t); err != nil {
		t.Error(err)
	}
}

func TestMutantOfQuietWritesBeforeAClose(t *testing.T) {
	mutant.Catch(t, "the Store holds", func() error { return closeAfterQuietWrites(t) }, "memcache.QuietBeforeClose")
}

func abandonWaitingWrites(t *testing.T) error {
	s := startSlowed(t, 1, 0)
	replies := s.halfClose(t, strings.Repeat("ms cart:1 1 MA N0\r\nv\r\n", abandonedCommands))
	stored, refused := strings.Count(replies, "HD\r\n"), strings.Count(replies, lineUserRate)
	if n := s.appended(t); n != stored || stored+refused != abandonedCommands || stored > abandonedCommands/10 {
		return fmt.Errorf("the Store holds %d writes; %d were acknowledged and %d refused", n, stored, refused)
	}
	return nil
}

func TestAbandonedWritesAreRefused(t *testing.T) {
	if err := abandonWaitingWrites(t); err != nil {
		t.Error(err)
	}
}

func TestMutantOfAbandonedWrites(t *testing.T) {
	mutant.Catch(t, "the Store holds", func() error { return abandonWaitingWrites(t) }, "memcache.AbandonedAtRate")
}

func TestAbandonedReadsStop(t *testing.T) {
	for name, request := range map[string]string{
		"gets":        strings.Repeat("get cart:1\r\n", abandonedCommands),
		"hits":        "get" + strings.Repeat(" cart:hit", abandonedCommands) + "\r\n",
		"misses":      "get" + strings.Repeat(" cart:1", abandonedCommands) + "\r\n",
		"quiet reads": strings.Repeat("mg cart:1 q\r\n", abandonedCommands),
	} {
		s := startSlowed(t, 10, 200*time.Millisecond)
		talk(t, s.addr, appLogin+setLine("cart:hit", "v"))
		_ = s.send(t, request).Close()
		if n := s.awaitEnd(t); n > abandonedCommands/10 {
			t.Errorf("%s: %d requests were counted", name, n)
		}
	}
}

func TestRetrievalAfterAHalfClose(t *testing.T) {
	const keys, value = 120, "VALUE cart:1 0 1\r\nv\r\n"
	s := startSlowed(t, 100, time.Minute)
	talk(t, s.addr, appLogin+setLine("cart:1", "v"))
	if got := s.halfClose(t, "get"+strings.Repeat(" cart:1", keys)+"\r\n"); got != strings.Repeat(value, keys)+lineEnd {
		t.Errorf("hits: got %d bytes that end with %q", len(got), got[max(0, len(got)-100):])
	}

	s = startSlowed(t, 1, 50*time.Millisecond)
	misses := "get" + strings.Repeat(" cart:1", abandonedCommands) + "\r\n"
	got := s.halfClose(t, misses+"set cart:1 0 0 1 noreply\r\nv\r\nmn\r\n")
	if got != lineUserRate+"MN\r\n" || s.appended(t) != 1 {
		t.Errorf("misses: got %q, and %d bytes were stored", got, s.appended(t))
	}
}
