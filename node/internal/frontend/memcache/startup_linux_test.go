package memcache

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	"kai/node/internal/base/rawio"
	"kai/node/internal/test/mutant"
	"kai/node/internal/test/testwait"
)

// longPipeline repeats a command until it takes several reads, but still fits into the socket's receive buffer.
func longPipeline(command string) (pipeline string, commands int) {
	commands = 40_000 / len(command)
	return strings.Repeat(command, commands), commands
}

// closeDuringWait sends a request to a waking server, and closes the sending half before the Store starts. It returns
// the replies, and those to a later "get k".
func closeDuringWait(t *testing.T, request string, encrypted bool) (replies, stored string) {
	t.Helper()
	store := &starting{started: make(chan struct{})}
	o := permissive(newModel())
	o.AwaitStart = store.await
	var config *tls.Config
	if encrypted {
		config = withTLS(t, &o)
		o.Security.TLSOptional = true
	}
	s, addr := start(t, o)
	socket := dial(t, addr)
	var nc net.Conn = socket
	if encrypted {
		nc = tls.Client(socket, config)
	}
	sendText(t, nc, request)
	if err := socket.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	testwait.Until(t, "the request is held", func() bool { return store.calls.Load() == 1 })
	testwait.Until(t, "the close has arrived", func() (closed bool) {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, c := range s.conns {
			closed = rawio.NewSource(c.socket.nc).PeerClosed()
		}
		return closed
	})
	close(store.started)
	got, err := io.ReadAll(nc)
	if err != nil {
		t.Fatal(err)
	}
	return string(got), talk(t, addr, "get k\r\n")
}

func abandonPipelines(t *testing.T) error {
	const set, quietSet = "set k 0 0 1\r\nv\r\n", "set k 0 0 1 noreply\r\nq\r\n"
	sets, nSets := longPipeline(set)
	metaSets, nMetaSets := longPipeline("ms k 1\r\nv\r\n")
	gets, nGets := longPipeline("get k\r\n")
	quietSets, _ := longPipeline(quietSet)
	const quietValue = "VALUE k 0 1\r\nq\r\n" + lineEnd
	for _, c := range []struct{ name, request, replies, stored string }{
		{"sets", sets, strings.Repeat(lineLeft, nSets), lineEnd},
		{"meta sets", metaSets, strings.Repeat(lineLeft, nMetaSets), lineEnd},
		{"a set behind gets", gets + "mn\r\n" + set, strings.Repeat(lineEnd, nGets) + "MN\r\n" + lineLeft, lineEnd},
		{"noreply sets", quietSets, "", quietValue},
		{"others behind noreply sets", quietSets + set + "flush_all\r\n", lineLeft + lineLeft, quietValue},
	} {
		for _, encrypted := range []bool{false, true} {
			replies, stored := closeDuringWait(t, c.request, encrypted)
			if stored != c.stored {
				return fmt.Errorf("%s, TLS %t: the Store holds %q, want %q", c.name, encrypted, stored, c.stored)
			}
			if replies != c.replies {
				return fmt.Errorf("%s, TLS %t: got %d bytes of replies that end with %q, want %d",
					c.name, encrypted, len(replies), replies[max(0, len(replies)-300):], len(c.replies))
			}
		}
	}
	return nil
}

func TestPipelineOfAClientThatHasLeft(t *testing.T) {
	if err := abandonPipelines(t); err != nil {
		t.Error(err)
	}
}

func TestMutantOfTheCloseDuringAWait(t *testing.T) {
	mutant.Catch(t, "the Store holds", func() error { return abandonPipelines(t) }, "memcache.ClosedDuringWait")
}

func TestHalfCloseAfterTheWaitRefusesNothing(t *testing.T) {
	store, addr := startWaking(t)
	nc := dial(t, addr)
	sendText(t, nc, "get k\r\n")
	testwait.Until(t, "the command is held", func() bool { return store.calls.Load() == 1 })
	close(store.started)
	expect(t, nc, lineEnd)
	sets, n := longPipeline("set k 0 0 1\r\nv\r\n")
	sendText(t, nc, sets)
	if err := nc.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(nc); err != nil || string(got) != strings.Repeat(lineStored, n) {
		t.Errorf("got %.200q, %v", got, err)
	}
}

func TestQuietCommandsOfAClientThatHasLeftASharedStoreAreCounted(t *testing.T) {
	store, m := &starting{started: make(chan struct{})}, newModel()
	o := permissive(m)
	o.AwaitStart, o.Shared = store.await, func() bool { return true }
	s, addr := start(t, o)
	nc := dial(t, addr)
	sendText(t, nc, "flush_all noreply\r\ndelete k noreply\r\nmd k q\r\n")
	if err := nc.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	testwait.Until(t, "the command is held", func() bool { return store.calls.Load() == 1 })
	close(store.started)
	if got, err := io.ReadAll(nc); err != nil || string(got) != lineLeft {
		t.Errorf("got %q, %v; want the error of md alone", got, err)
	}
	if got := s.refusals[causeNoreplyFailed].count.Load(); got != 2 {
		t.Errorf("%d commands are counted as noreply_failed, want 2", got)
	}
}
