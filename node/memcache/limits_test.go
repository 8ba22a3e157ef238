package memcache

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"kai/node/internal/ops/api"
	"kai/node/internal/security/users"
	"kai/node/record"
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

func (f *userFile) cart() (*users.User, api.UserUsage) {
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

func TestStorageLimit(t *testing.T) {
	allowed := slices.Concat(textReads,
		[]string{"delete K", "md K", "md K I q", "touch K 1", "gat 1 K", "gats 0 K", "mg K T1", "mg K R1"})
	full := func() (*Server, *spy, *userFile) {
		s, store, file := limited(t, "storage 1KiB")
		u, _ := file.cart()
		u.Account.SetStored(1024)
		return s, store, file
	}
	for _, command := range slices.Concat(textReads, textWrites) {
		s, store, _ := full()
		got := asUser(t, s, "cart pw", strings.ReplaceAll(command, "K", "cart:1")+"\r\nmn\r\n")
		reached := len(store.groups) > 0
		if reached != slices.Contains(allowed, command) || !reached && got != lineUserStorage+"MN\r\n" {
			t.Errorf("%q: got %q, and the Store %q", command, got, store.groups)
		}
	}
	for opcode, command := range binaryCommands {
		if command.action != actionOperation {
			continue
		}
		s, store, _ := full()
		request := frame{opcode: byte(opcode), key: "cart:1", extras: string(make([]byte, command.extras))}
		got := parseFrames(t, playGuarded(s, requests(plain("\x00cart\x00pw"), request, frame{opcode: opNoop}), 1<<20))
		refused := command.hasValue || command.kind == record.Incr || command.kind == record.Decr
		if refused != (len(store.groups) == 0) || refused && got[1].status != statusTemporary {
			t.Errorf("opcode %#x: got %+v, and the Store %q", opcode, got, store.groups)
		}
	}

	s, _, file := full()
	if got := asUser(t, s, "cart pw", "set cart:1 0 0 4 noreply\r\nquit\r\nmg cart:1\r\n"); got != "EN\r\n" {
		t.Errorf("noreply: %q", got)
	}
	if got := asUser(t, s, "app s3cret: #x", setLine("cart:1", "v")); got != lineStored {
		t.Errorf("another user: %q", got)
	}
	for limit, want := range map[int]string{1024: lineUserStorage, 1025: lineStored} {
		file.write(t, withLimits(fmt.Sprint("storage ", limit)))
		if got := asUser(t, s, "cart pw", setLine("cart:1", "v")); got != want {
			t.Errorf("after a reload with a limit of %d: %q", limit, got)
		}
	}
	if _, u := file.cart(); len(u.Refusals) != 1 || u.Refusals[0].Cause != "user_storage" || u.Refusals[0].Count != 2 {
		t.Errorf("%+v", u)
	}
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
