package memcache

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/frontend/users"
	"kai/node/internal/test/testwait"
)

// heldLogins is a server whose logins wait for their verdict until release is called, as they do behind slow hashes.
// Its users are app0, app1 and so on, each with a hash of the password "pw".
type heldLogins struct {
	*Server
	arrived chan struct{}
	release func()
	log     bytes.Buffer
}

func holdLogins(t *testing.T, count int) *heldLogins {
	var text strings.Builder
	for i := range count {
		line, err := users.HashedLine(fmt.Sprint("app", i), "pw", 2000)
		if err != nil {
			t.Fatal(err)
		}
		text.WriteString(line + "\n")
	}
	file, o := newUserFile(t, text.String()), permissive(newModel())
	held, release := context.WithCancel(t.Context())
	h := &heldLogins{arrived: make(chan struct{}, count), release: release}
	o.Logger = slog.New(slog.NewTextHandler(&h.log, nil))
	o.Security.Users = func() *users.Table {
		if held.Err() == nil {
			h.arrived <- struct{}{}
			<-held.Done()
		}
		return file.Load()
	}
	h.Server = NewServer(o)
	h.guard.admitWithin = time.Hour
	return h
}

// passDeadline makes all strangers overdue, and sweeps them.
func (h *heldLogins) passDeadline() {
	h.mu.Lock()
	h.guard.admitWithin = 0
	h.mu.Unlock()
	h.expelOverdue()
}

func TestDeadlineSparesLoginsThatAwaitTheirVerdict(t *testing.T) {
	const count = 100
	h := holdLogins(t, count+1)
	addr := serveWith(t, h.Server, nil)
	send := func(credential string) net.Conn {
		nc := dial(t, addr)
		sendText(t, nc, login(credential))
		<-h.arrived
		return nc
	}
	var clients []net.Conn
	for i := range count {
		clients = append(clients, send(fmt.Sprintf("app%d pw", i)))
	}
	wrong, idle := send("app100 wrong"), dial(t, addr)
	sendText(t, idle, "mn\r\n")
	expect(t, idle, lineUnauthenticated)

	h.passDeadline()
	expect(t, idle, lineLoginLate)
	h.mu.Lock()
	h.guard.admitWithin = time.Hour // so that no sweep overtakes the reply to the wrong password
	h.mu.Unlock()
	h.release()
	for _, nc := range clients {
		expect(t, nc, lineStored)
	}
	expect(t, wrong, lineAuthFailed)
}

// The write behind the login could otherwise overwrite one that its client has since sent on another connection.
func TestOverdueLoginEndsWithItsClient(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux reports a close while input is unread")
	}
	h := holdLogins(t, 1)
	addr := serveWith(t, h.Server, nil)
	nc := dial(t, addr)
	sendText(t, nc, login("app0 pw")+setLine("a", "stale"))
	<-h.arrived
	if err := nc.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	testwait.Until(t, "the login is expelled", func() bool {
		h.passDeadline()
		h.mu.Lock()
		defer h.mu.Unlock()
		return h.guard.strangers.Len() == 0
	})
	h.release()
	eof(t, nc)
	wantRefusals(t, h.Server, map[string]uint64{"unauthenticated": 1})
	h.mu.Lock()
	h.guard.admitWithin = time.Hour
	h.mu.Unlock()
	if got := talk(t, addr, login("app0 pw")+"get a\r\n"); got != lineStored+lineEnd {
		t.Errorf("got %q", got)
	}
}

func TestDroppedLoginsAreCountedAndLogged(t *testing.T) {
	for _, cause := range []string{"shutting_down", "too_many_connections"} {
		synctest.Test(t, func(t *testing.T) {
			h := holdLogins(t, 1)
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			_, reply := beginLogin(ctx, t, h.Server, "app0 pw")
			if cause == "shutting_down" {
				stop()
			} else {
				h.mu.Lock()
				h.opt.MaxConnections = 0
				h.makeRoom()
				h.mu.Unlock()
			}
			h.release()
			if got := <-reply; got != "" {
				t.Errorf("%s: got %q", cause, got)
			}
			wantRefusals(t, h.Server, map[string]uint64{cause: 1})
			said := h.log.String()
			if !strings.Contains(said, "a login was dropped") || !strings.Contains(said, cause) {
				t.Errorf("%s: the log has %q", cause, said)
			}
		})
	}
}

func TestSlowLoginsAreLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := holdLogins(t, 2)
		_, first := beginLogin(t.Context(), t, h.Server, "app0 pw")
		_, second := beginLogin(t.Context(), t, h.Server, "app1 pw")
		time.Sleep(slowLogin)
		h.release()
		if got := <-first + <-second; got != lineStored+lineStored || strings.Count(h.log.String(), "--fast") != 1 {
			t.Errorf("got %q, and the log has %q", got, h.log.String())
		}
	})
}
