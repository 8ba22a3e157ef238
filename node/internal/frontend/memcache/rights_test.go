package memcache

import (
	"context"
	"encoding/base64"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/node/record"
)

// asUser runs in on a new connection after a login, and returns the replies to it.
func asUser(t *testing.T, s *Server, token, in string) string {
	t.Helper()
	out, ok := strings.CutPrefix(playGuarded(s, login(token)+in, 1<<20), lineStored)
	if !ok {
		t.Fatalf("login: %q", out)
	}
	return out
}

// spied returns a server with testUsers whose Store records what reaches it.
func spied(t *testing.T) (*Server, *spy) {
	store := newSpy()
	o := guarded(t, newModel())
	o.Store = store
	return NewServer(o), store
}

var (
	textReads  = []string{"get K", "gets K", "mg K v t", "mg K v q", "me K"}
	textWrites = []string{
		"set K 0 0 4\r\nquit", "add K 0 0 4\r\nquit", "replace K 0 0 4\r\nquit", "append K 0 0 4\r\nquit",
		"prepend K 0 0 4\r\nquit", "cas K 0 0 4 1\r\nquit", "delete K", "incr K 1", "decr K 1", "touch K 1",
		"gat 1 K", "gats 0 K", "mg K T1", "mg K N1", "mg K R1", "ms K 4\r\nquit", "ms K 4 q\r\nquit", "md K", "md K I q",
		"ma K", "ma K N0 q",
	}
)

func TestRestrictionsInText(t *testing.T) {
	for _, c := range []struct {
		token, key string
		commands   []string
		refusal    string
	}{
		{"reader ro", "a", textReads, ""},
		{"reader ro", "a", textWrites, lineReadOnly},
		{"cart pw", "cart:1", slices.Concat(textReads, textWrites), ""},
		{"cart pw", "cart", slices.Concat(textReads, textWrites), lineForeignKey},
	} {
		for _, command := range c.commands {
			s, store := spied(t)
			got := asUser(t, s, c.token, strings.ReplaceAll(command, "K", c.key)+"\r\nmn\r\n")
			if reached := len(store.groups) > 0; reached != (c.refusal == "") || !reached && got != c.refusal+"MN\r\n" {
				t.Errorf("%s, %q on %s: got %q, and the Store %q", c.token, command, c.key, got, store.groups)
			}
		}
	}
}

func TestRestrictionsInBinary(t *testing.T) {
	for opcode, command := range binaryCommands {
		if command.action != actionOperation {
			continue
		}
		logins := map[string]bool{"\x00reader\x00ro": command.kind == record.Get, "\x00cart\x00pw": false}
		for message, allowed := range logins {
			request := frame{opcode: byte(opcode), key: "a", extras: string(make([]byte, command.extras))}
			s, store := spied(t)
			got := parseFrames(t, playGuarded(s, requests(plain(message), request, frame{opcode: opNoop}), 1<<20))
			if reached := len(store.groups) > 0; reached != allowed || got[len(got)-1].opcode != opNoop ||
				!allowed && got[1].status != statusForbidden {
				t.Errorf("%q, opcode %#x: got %+v, and the Store %q", message, opcode, got, store.groups)
			}
			if !allowed && command.quiet && command.withKey && (got[1].key != "a" || got[1].value != "") {
				t.Errorf("opcode %#x: a refusal in a multi-get must have its key and no message: %+v", opcode, got[1])
			}
		}
	}
}

func TestRestrictionsOfWholeCommands(t *testing.T) {
	b64 := func(key string) string { return base64.StdEncoding.EncodeToString([]byte(key)) }
	many := "get" + strings.Repeat(" cart:123456789", 2*maxLine/15)
	for _, c := range []struct{ token, in, want string }{
		{"cart pw", "get cart:1 a cart:2\r\n", lineForeignKey},
		{"cart pw", many + " a\r\n", lineForeignKey},
		{"cart pw", "mg " + b64("a") + " b\r\n", lineForeignKey},
		{"cart pw", "flush_all\r\nstats reset\r\n", lineFlushDenied + lineRestricted},
		{"reader ro", "flush_all 5\r\nflush_all noreply\r\n", lineFlushDenied},
		{"reader ro", "set a 0 0 4 noreply\r\nquit\r\ndelete a noreply\r\n", ""},
	} {
		s, store := spied(t)
		if got := asUser(t, s, c.token, c.in+"mn\r\n"); got != c.want+"MN\r\n" || len(store.groups) > 0 {
			t.Errorf("%s, %.40q: got %q, and %d groups in the Store", c.token, c.in, got, len(store.groups))
		}
	}
	s := NewServer(guarded(t, newModel()))
	if got := asUser(t, s, "cart pw", "mg "+b64("b \x00\n")+" b\r\n"+many+"\r\n"); got != "EN\r\nEND\r\n" {
		t.Errorf("permitted keys: %q", got)
	}
	asUser(t, s, "app s3cret: #x", setLine("a", "1"))
	flush := playGuarded(s, requests(plain("\x00cart\x00pw"), frame{opcode: opFlushQ}), 100)
	if got := parseFrames(t, flush); len(got) != 2 || got[1].status != statusForbidden {
		t.Errorf("binary flush: %+v", got)
	}
	if got := asUser(t, s, "app s3cret: #x", "mg a\r\nflush_all\r\nmg a\r\n"); got != "HD\r\nOK\r\nEN\r\n" {
		t.Errorf("a user without restrictions: %q", got)
	}
	wantRefusals(t, s, map[string]uint64{"access_denied": 1})
}

func TestReadOnlyUserNeverWins(t *testing.T) {
	s := NewServer(guarded(t, newModel()))
	asUser(t, s, "cart pw", setLine("cart:1", "1")+"md cart:1 I\r\n")
	got := asUser(t, s, "reader ro", "mg cart:1\r\n") + asUser(t, s, "cart pw", "mg cart:1\r\n")
	if got != "HD X\r\nHD X W\r\n" {
		t.Errorf("got %q", got)
	}
}

func TestListingsObeyPrefixes(t *testing.T) {
	file, o := newUserFile(t, testUsers), permissive(newModel())
	o.Security.Users = file.Load
	betweenPages := func() {}
	o.Lister = listerFunc(func(_ context.Context, visit func([]Item) error) error {
		if err := visit([]Item{{Key: []byte("hidden")}, {Key: []byte("cart:1"), Written: time.Unix(1, 0)}}); err != nil {
			return err
		}
		betweenPages()
		return visit([]Item{{Key: []byte("cart:2"), Written: time.Unix(1, 0)}})
	})
	s := NewServer(o)
	for _, command := range []string{"lru_crawler metadump all", "lru_crawler mgdump all", "stats cachedump 1 2"} {
		got := asUser(t, s, "cart pw", command+"\r\n")
		if strings.Contains(got, "hidden") || strings.Count(got, "cart") != 2 {
			t.Errorf("%s: %q", command, got)
		}
		if got := asUser(t, s, "reader ro", command+"\r\n"); !strings.Contains(got, "hidden") {
			t.Errorf("%s without a prefix: %q", command, got)
		}
	}
	betweenPages = func() { file.write(t, "app:x") }
	if got := asUser(t, s, "cart pw", "lru_crawler mgdump all\r\n"); got != "mg cart:1\r\n"+lineRevoked {
		t.Errorf("a user who was removed meanwhile got %q", got)
	}
}
