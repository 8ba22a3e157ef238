package memcache

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/secure"
	"kai/node/internal/frontend/users"
)

const (
	opSASLList, opSASLStep = 0x20, 0x22

	testUsers = "app:s3cret: #x\nreader:ro\nread-only reader\ncart:pw\nprefix cart cart:\nprefix cart \"b \\x00\"\n"
)

// userFile is a file of users that a test can replace.
type userFile struct{ atomic.Pointer[users.Table] }

func newUserFile(t testing.TB, text string) *userFile {
	f := &userFile{}
	f.write(t, text)
	return f
}

func (f *userFile) write(t testing.TB, text string) {
	t.Helper()
	table, err := users.Parse([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	table.Inherit(f.Load())
	f.Store(table)
}

// guarded is permissive with testUsers.
func guarded(t testing.TB, m *model) Options {
	o := permissive(m)
	o.Security.Users = newUserFile(t, testUsers).Load
	return o
}

func setLine(key, value string) string {
	return fmt.Sprintf("set %s 0 0 %d\r\n%s\r\n", key, len(value), value)
}

func login(token string) string { return setLine("auth", token) }

var appLogin = login("app s3cret: #x")

func plain(message string) frame { return frame{opcode: opSASLAuth, key: "PLAIN", value: message} }

func statuses(frames []frame) (all []binaryStatus) {
	for _, f := range frames {
		all = append(all, f.status)
	}
	return all
}

// playGuarded is play for a server with users.
func playGuarded(s *Server, input string, cut int) string {
	nc := &scripted{input: []byte(input), cut: cut}
	c := newConn(s, nc)
	c.owner = &listening{ctx: context.Background()}
	c.watch(c.owner.ctx)
	c.serve()
	return nc.out.String()
}

func TestTextLogin(t *testing.T) {
	const miss = "END\r\n"
	for name, c := range map[string]struct{ in, want string }{
		"right":                   {appLogin + "get auth\r\nmn\r\n", lineStored + miss + "MN\r\n"},
		"missing":                 {"get a\r\nmg a v\r\nstats\r\nflush_all\r\n", strings.Repeat(lineUnauthenticated, 4)},
		"wrong":                   {login("app s3cret") + "get a\r\n", lineAuthFailed},
		"unknown":                 {login("nobody s3cret: #x"), lineAuthFailed},
		"another user's password": {login("app ro"), lineAuthFailed},
		"second try":              {login("app x") + appLogin + "get a\r\n", lineAuthFailed},
		"repeated":                {appLogin + appLogin + "get auth\r\n", lineStored + lineStored + miss},
		"unstorable form":         {"set auth x 0 7\r\ncart pw\r\n", lineStored},
		"a set after it is a set": {appLogin + setLine("a", "app x") + "get a\r\n",
			lineStored + lineStored + "VALUE a 0 5\r\napp x\r\nEND\r\n"},
		"blocks are not commands": {
			fmt.Sprintf("add a 0 0 %[1]d\r\n%[2]s\r\nms a %[1]d\r\n%[2]s\r\n", len(appLogin), appLogin),
			lineUnauthenticated + lineUnauthenticated,
		},
		"large value":   {setLine("a", strings.Repeat("x", 1<<20)) + appLogin, lineTokenTooLong + lineStored},
		"long line":     {"get " + strings.Repeat("a ", 2000) + "\r\n" + appLogin, lineUnauthenticated},
		"many refusals": {strings.Repeat("get a\r\n", 100), strings.Repeat(lineUnauthenticated, maxStrangerRefusals)},
		"quit":          {"quit\r\n" + appLogin, ""},
	} {
		for _, cut := range []int{1, 1 << 20} {
			if got := playGuarded(NewServer(guarded(t, newModel())), c.in, cut); got != c.want {
				t.Errorf("%s, in reads of %d: got %q, want %q", name, cut, got, c.want)
			}
		}
	}
}

// takeTurns reads a line after each request, because memcached loses replies to a pipeline before a login.
func takeTurns(t *testing.T, addr string, requests []string) (replies string) {
	nc := dial(t, addr)
	r := bufio.NewReader(nc)
	for _, request := range requests {
		io.WriteString(nc, request)
		line, _ := r.ReadString('\n')
		replies += line
	}
	return replies
}

func TestLoginRepliesMatchMemcached(t *testing.T) {
	const entries = "app:s3cret: #x\ncart:pw\n"
	file := filepath.Join(t.TempDir(), "users")
	if err := os.WriteFile(file, []byte(entries), 0o600); err != nil {
		t.Fatal(err)
	}
	theirs := memcached(t, "-Y", file)
	_, ours := start(t, guarded(t, newModel()))
	for _, wrong := range []string{login("app wrong"), login("nobody pw")} { // 1.6.47 then closes, as Kai does
		if got, want := takeTurns(t, ours, []string{wrong}), takeTurns(t, theirs, []string{wrong}); got != want {
			t.Errorf("%q: got %q, memcached %q", wrong, got, want)
		}
	}
	for _, first := range []string{"get some-key\r\n", login("app"), "set auth 0 0 6\r\ncart pw\r"} {
		for _, second := range []string{login("cart pw"), "set auth x 0 7\r\ncart pw\r\n"} {
			in := []string{first, second, "get cart:1\r\n", "mn\r\n"}
			if got, want := takeTurns(t, ours, in), takeTurns(t, theirs, in); got != want {
				t.Errorf("%q: got %q, memcached %q", in, got, want)
			}
		}
	}
}

func TestSASLLogin(t *testing.T) {
	const ok, denied, miss = statusOK, statusForbidden, statusNotFound
	get, right := frame{opcode: opGet, key: "cart:1"}, plain("\x00cart\x00pw")
	for name, c := range map[string]struct {
		in   []frame
		want []binaryStatus
	}{
		"right":    {[]frame{{opcode: opVersion}, {opcode: opSASLList}, right, get}, []binaryStatus{ok, ok, ok, miss}},
		"missing":  {[]frame{get, right}, []binaryStatus{denied}},
		"quiet":    {[]frame{setFrame(opSetQ, "a", "1")}, []binaryStatus{denied}},
		"wrong":    {[]frame{plain("\x00cart\x00no"), right, get}, []binaryStatus{denied, ok, miss}},
		"realm":    {[]frame{plain("cart\x00cart@host\x00pw"), get}, []binaryStatus{ok, miss}},
		"identity": {[]frame{plain("app\x00cart\x00pw"), {opcode: opGet, key: "a"}}, []binaryStatus{ok, denied}},
		"step": {[]frame{plain(""), {opcode: opSASLStep, key: "PLAIN", value: right.value}, get},
			[]binaryStatus{statusAuthContinue, ok, miss}},
		"mechanism": {[]frame{{opcode: opSASLAuth, key: "CRAM-MD5"}, get}, []binaryStatus{denied, denied}},
		"too long":  {[]frame{plain(strings.Repeat("x", 1<<19))}, []binaryStatus{statusInvalid}},
		"switch": {[]frame{right, plain("\x00reader\x00ro"), setFrame(opSet, "cart:1", "1")},
			[]binaryStatus{ok, ok, denied}},
		"failed switch": {[]frame{right, plain("\x00app\x00no"), get}, []binaryStatus{ok, denied}},
	} {
		out := playGuarded(NewServer(guarded(t, newModel())), requests(c.in...), 7)
		if got := statuses(parseFrames(t, out)); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %x, want %x", name, got, c.want)
		}
	}
	out := playGuarded(NewServer(guarded(t, newModel())), requests(frame{opcode: opSASLList}, right), 100)
	if got := parseFrames(t, out); got[0].value != "PLAIN" || got[1].value != "Authenticated" {
		t.Errorf("got %+v", got)
	}
}

func census(s *Server) (all []string) {
	s.Census(func(transport, auth string, open, total int64) {
		if total > 0 {
			all = append(all, fmt.Sprintf("%s %s %d/%d", transport, auth, open, total))
		}
	})
	return all
}

func TestOptionalLoginIsNeverStored(t *testing.T) {
	o := guarded(t, newModel())
	o.Security.AuthOptional = true
	s := NewServer(o)
	for _, c := range []struct{ in, want string }{
		{appLogin, lineStored},
		{"version\r\n" + login("cart pw") + "get a\r\n", "VERSION 1.6.27\r\n" + lineStored + lineForeignKey},
		{login("app wrong") + "get a\r\n", lineAuthFailed},
		{"set auth x 0 9\r\nnobody pw\r\nget a\r\n", lineAuthFailed},
		{setLine("a", "some text") + setLine("b", "app data"), lineStored + lineStored},
		{"get auth a b\r\n", "VALUE a 0 9\r\nsome text\r\nVALUE b 0 8\r\napp data\r\nEND\r\n"},
	} {
		if got := playGuarded(s, c.in, 1<<20); got != c.want {
			t.Errorf("%q: got %q, want %q", c.in, got, c.want)
		}
	}
	playGuarded(s, requests(frame{opcode: opSASLList}, plain("\x00cart\x00pw")), headerBytes)
	if got, want := census(s), []string{"plaintext none 0/2", "plaintext password 0/3"}; !slices.Equal(got, want) {
		t.Errorf("counted %q, want %q", got, want)
	}
}

func TestOptionalLoginKeepsOrdinaryWrites(t *testing.T) {
	o := guarded(t, newModel())
	o.Security.AuthOptional = true
	for _, c := range []struct{ in, want string }{
		{setLine("a", "app data") + "mg a v\r\n", lineStored + "VA 8\r\napp data\r\n"},
		{"set b 0 0 8 noreply\r\napp data\r\nmg b v\r\n", "VA 8\r\napp data\r\n"},
		{setLine("c", "cart pw") + "get a\r\n", lineStored + lineForeignKey},
		{"mg c\r\n", "EN\r\n"},
		{"set auth 0 0 8 noreply\r\napp data\r\nmg auth v\r\n", "VA 8\r\napp data\r\n"},
		{login("word") + "mg auth v\r\n", lineStored + "VA 4\r\nword\r\n"},
	} {
		for _, cut := range []int{1, 1 << 20} {
			if got := playGuarded(NewServer(o), c.in, cut); got != c.want {
				t.Errorf("%q, in reads of %d: got %q, want %q", c.in, cut, got, c.want)
			}
		}
	}
}

func TestLateAndMistakenLoginsAreNotStored(t *testing.T) {
	for name, c := range map[string]struct{ in, want string }{
		"unknown user":    {login("ap s3cret: #x") + "mn\r\n", lineAuthFailed},
		"after a key":     {"mg a\r\n" + login("cart pw") + "mg a\r\n", "EN\r\n" + lineStored + lineForeignKey},
		"as another user": {appLogin + login("cart pw") + "mg a\r\n", lineStored + lineStored + lineForeignKey},
		"failed switch":   {appLogin + login("cart no") + "mn\r\n", lineStored + lineAuthFailed},
		"unstorable form": {strings.Repeat("set auth x 0 7\r\ncart pw\r\n", 2), lineStored + lineStored},
		"earlier rights":  {"mg b N30\r\n" + login("reader ro") + "md b\r\n", "HD W\r\n" + lineStored + lineReadOnly},
	} {
		for _, cut := range []int{1, 1 << 20} {
			o := guarded(t, newModel())
			o.Security.AuthOptional = true
			s := NewServer(o)
			if got := playGuarded(s, c.in, cut) + playGuarded(s, "mg auth v\r\n", cut); got != c.want+"EN\r\n" {
				t.Errorf("%s, in reads of %d: got %q, want %q and a miss", name, cut, got, c.want)
			}
		}
	}
}

// Whether a first value was stored tells its client whether it is a credential.
func TestValuesThatResembleLoginsAreThrottled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := guarded(t, newModel())
		o.Security.AuthOptional = true
		s := NewServer(o)
		for value, delayed := range map[string]bool{"some text": false, "app guess": true} {
			began := time.Now()
			for range 2 * secure.FreeFailures {
				playGuarded(s, setLine("a", value), 100)
			}
			if took := time.Since(began); took > 0 != delayed {
				t.Errorf("%q waited %s", value, took)
			}
		}
	})
}

func TestReloadedUsersApplyToOpenConnections(t *testing.T) {
	file, o := newUserFile(t, "app:old\nother:pw\n"), permissive(newModel())
	o.Security.Users = file.Load
	_, addr := start(t, o)
	text, binary := dial(t, addr), dial(t, addr)
	say := func(in, want string) {
		t.Helper()
		io.WriteString(text, in)
		expect(t, text, want)
	}
	say(login("app old"), lineStored)
	io.WriteString(binary, requests(plain("\x00other\x00pw")))
	io.ReadFull(binary, make([]byte, headerBytes+len("Authenticated")))

	file.write(t, "app:old\napp:new\nread-only app\n")
	say(setLine("a", "1"), lineReadOnly)
	io.WriteString(binary, requests(frame{opcode: opGet, key: "a"}))
	reset(t, binary)
	file.write(t, "app:new\napp:old\n")
	say(setLine("a", "1"), lineStored)
	file.write(t, "app:new\n")
	say("get a\r\n", lineRevoked)
	eof(t, text)
}

func TestFailedLoginsAreThrottled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		o := guarded(t, newModel())
		o.Logger = slog.New(slog.NewTextHandler(&log, nil))
		s := NewServer(o)
		timed := func(in, want string) time.Duration {
			began := time.Now()
			if got := playGuarded(s, in, 100); got != want {
				t.Fatalf("got %q, want %q", got, want)
			}
			return time.Since(began)
		}
		if took := timed(login("app guessed"), lineAuthFailed); took != 0 {
			t.Errorf("the first failure waited %s", took)
		}
		for range 19 {
			timed(login("app guessed"), lineAuthFailed)
		}
		if wrong, right := timed(login("app guessed"), lineAuthFailed), timed(appLogin, lineStored); wrong != right ||
			wrong != secure.MaxDelay {
			t.Errorf("a wrong password waited %s and the right one %s, want %s", wrong, right, secure.MaxDelay)
		}
		wantRefusals(t, s, map[string]uint64{"auth_failed": 21})
		if s.total(authCmds) != 22 || s.total(authErrors) != 21 {
			t.Errorf("auth_cmds %d, auth_errors %d", s.total(authCmds), s.total(authErrors))
		}
		if said := log.String(); strings.Count(said, "\n") != 1 || strings.Contains(said, "guessed") {
			t.Errorf("the log: %s", said)
		}
	})
}

// FuzzStranger checks that no input without a password reaches the Store, and that replies do not depend on how the
// input is cut into reads.
func FuzzStranger(f *testing.F) {
	for _, seed := range []string{
		login("app x"), "ms a 2\r\nab\r\nget a\r\n", requests(frame{opcode: opSASLList}, plain(""), plain("\x00app@h\x00x")),
	} {
		f.Add(seed, uint8(3))
	}
	file := newUserFile(f, "app:"+string(bytes.Repeat([]byte("unguessable"), 3)))
	f.Fuzz(func(t *testing.T, in string, cut uint8) {
		synctest.Test(t, func(t *testing.T) {
			m := newModel()
			o := permissive(m)
			o.Security.Users = file.Load
			whole, pieces := playGuarded(NewServer(o), in, 1<<20), playGuarded(NewServer(o), in, 1+int(cut))
			if whole != pieces || m.sessions > 0 || strings.Contains(whole, "STAT") {
				t.Errorf("%d sessions; replies %q and %q", m.sessions, whole, pieces)
			}
		})
	})
}

func TestUnsupportedMechanismIsNamedInTheLog(t *testing.T) {
	for mechanism, want := range map[string]string{"CRAM-MD5": "mechanism CRAM-MD5", "hunter2": "mechanism (unknown)"} {
		var log bytes.Buffer
		o := guarded(t, newModel())
		o.Logger = slog.New(slog.NewTextHandler(&log, nil))
		s := NewServer(o)
		playGuarded(s, string(requests(frame{opcode: opSASLAuth, key: mechanism})), 1<<20)
		if got := log.String(); !strings.Contains(got, want) || !strings.Contains(got, "PLAIN") {
			t.Errorf("%s: %s", mechanism, got)
		}
		wantRefusals(t, s, map[string]uint64{"sasl_mechanism": 1})
	}
}
