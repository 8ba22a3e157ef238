package memcache

import (
	"bufio"
	"context"
	"io"
	"net"
	"slices"
	"testing"
	"testing/synctest"

	"kai/node/console"
	"kai/node/internal/frontend/users"
)

// limited returns a server whose user cart has the given limits.
func limited(t *testing.T, limits ...string) (*Server, *spy, *userFile) {
	file, store, o := newUserFile(t, withLimits(limits...)), newSpy(), permissive(newModel())
	o.Store, o.Security.Users = store, file.Load
	return NewServer(o), store, file
}

func withLimits(limits ...string) string {
	text := testUsers
	for _, limit := range limits {
		text += "limit cart " + limit + "\n"
	}
	return text
}

func (f *userFile) cart() (*users.User, console.UserUsage) {
	all := f.Load().All()
	i := slices.IndexFunc(all, func(u *users.User) bool { return u.Name == "cart" })
	return all[i], f.Load().Usage()[i]
}

// piped is a client's end of a connection.
type piped struct {
	net.Conn
	r *bufio.Reader
}

func pipeTo(ctx context.Context, t *testing.T, s *Server) piped {
	client, server := net.Pipe()
	c := newConn(s, server)
	c.owner = &listening{ctx: ctx}
	s.mu.Lock()
	c.watch(ctx)
	s.mu.Unlock()
	go c.serve()
	t.Cleanup(func() { _ = client.Close() })
	return piped{client, bufio.NewReader(client)}
}

// ask returns the first line of the reply.
func (p piped) ask(request string) string {
	_, _ = io.WriteString(p, request)
	line, _ := p.r.ReadString('\n')
	return line
}

func TestConnectionLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, store, file := limited(t, "connections 2")
		first, second := pipeTo(t.Context(), t, s), pipeTo(t.Context(), t, s)
		for _, p := range []piped{first, second, second} { // a repeated login takes no other place
			if got := p.ask(login("cart pw")); got != lineStored {
				t.Fatal(got)
			}
		}
		if got := playGuarded(s, login("cart pw")+setLine("cart:1", "v"), 1<<20); got != lineUserConnections {
			t.Errorf("text: %q", got)
		}
		got := parseFrames(t, playGuarded(s, requests(plain("\x00cart\x00pw"), frame{opcode: opNoop}), 1<<20))
		if len(got) != 1 || got[0].status != statusTemporary || len(store.groups) > 0 {
			t.Errorf("binary: %+v, and the Store %q", got, store.groups)
		}
		if got := playGuarded(s, appLogin+login("cart pw")+"mn\r\n", 1<<20); got != lineStored+lineUserConnections {
			t.Errorf("after another user's login: %q", got)
		}

		file.write(t, withLimits("connections 1"))
		if got := first.ask("mn\r\n") + second.ask("mn\r\n"); got != "MN\r\nMN\r\n" {
			t.Errorf("after the limit was lowered: %q", got)
		}
		_, usage := file.cart()
		if usage.Connections != 2 || len(usage.Refusals) != 1 || usage.Refusals[0].Count != 3 {
			t.Errorf("%+v", usage)
		}
		_ = first.Close()
		second.ask(appLogin)
		synctest.Wait()
		asUser(t, s, "cart pw", "")
		if _, usage := file.cart(); usage.Connections != 0 {
			t.Errorf("%d connections are left", usage.Connections)
		}
	})
}

func TestAccountsCountBytes(t *testing.T) {
	s, _, file := limited(t)
	in := login("cart pw") + setLine("cart:1", "value") + "get cart:1 cart:2\r\n"
	out := playGuarded(s, in, 1<<20)
	asUser(t, s, "app s3cret: #x", "get a\r\n")
	if _, u := file.cart(); u.Requests != 3 || u.ReceivedBytes != uint64(len(in)) || u.SentBytes != uint64(len(out)) {
		t.Errorf("%+v after %d bytes in and %d out", u, len(in), len(out))
	}
}
