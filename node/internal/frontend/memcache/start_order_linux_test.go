package memcache

import (
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	"kai/node/internal/base/rawio"
	"kai/node/internal/test/mutant"
	"kai/node/internal/test/testwait"
)

// scriptsAroundAClient has scripts send noreply commands to a starting server and leave. A client that connected
// before them sends its own write after them, and stays.
func scriptsAroundAClient(t *testing.T) error {
	const scripts = 8
	store := &starting{started: make(chan struct{})}
	o := permissive(newModel())
	o.AwaitStart = store.await
	s, addr := start(t, o)
	stays := dial(t, addr)
	var left []net.Conn
	for i := range scripts {
		nc := dial(t, addr)
		sets, _ := longPipeline("set k 0 0 3 noreply\r\nold\r\n")
		verb := []string{"set", "append"}[min(i, 1)]
		sendText(t, nc, fmt.Sprintf("%s%s order 0 0 1 noreply\r\n%d\r\n", sets, verb, i))
		if err := nc.CloseWrite(); err != nil {
			t.Fatal(err)
		}
		left = append(left, nc)
	}
	sendText(t, stays, "set k 0 0 3\r\nnew\r\n")
	testwait.Until(t, "all are held, and the closes have arrived", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		closed := 0
		for _, c := range s.conns {
			if rawio.NewSource(c.socket.nc).PeerClosed() {
				closed++
			}
		}
		return closed == scripts && store.calls.Load() == scripts+1
	})
	close(store.started)
	expect(t, stays, lineStored)
	for _, nc := range left {
		if _, err := io.ReadAll(nc); err != nil {
			t.Fatal(err)
		}
	}
	got := talk(t, addr, "get k order\r\n")
	if !strings.Contains(got, "\r\nnew\r\n") || !strings.Contains(got, "\r\n01234567\r\n") {
		return fmt.Errorf("the Store holds %q", got)
	}
	return nil
}

func TestNoreplyOfClientsThatHaveLeftGoesFirst(t *testing.T) {
	if err := scriptsAroundAClient(t); err != nil {
		t.Error(err)
	}
}

func TestMutantOfTheStartOrder(t *testing.T) {
	mutant.Catch(t, "the Store holds", func() error { return scriptsAroundAClient(t) }, "memcache.StartOrder")
}
