package memcache

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/node/record"
)

// keyGuard is a ReadGuard without time or other nodes.
type keyGuard struct {
	failed, announced map[string]bool
	read, dropped     map[string]bool
	cutOff            bool
}

func (g *keyGuard) Failed(_ string, key []byte) { g.failed[string(key)] = true }
func (g *keyGuard) Active() bool                { return len(g.failed) > 0 }

func (g *keyGuard) Dropped(_ string, key []byte) { g.dropped[string(key)] = true }

func (g *keyGuard) Announce() bool {
	g.announced = maps.Clone(g.failed)
	return g.cutOff
}

func (g *keyGuard) Succeeded(_ int, _ string, key []byte) { g.read[string(key)] = true }

func (g *keyGuard) Protects(_ int, _ time.Duration, _ string, key []byte) bool {
	return g.failed[string(key)] && !g.read[string(key)]
}

func guardedServer(change func(*Options)) (*Server, *model, *keyGuard) {
	m, g := failingAt(record.Unavailable), &keyGuard{failed: map[string]bool{}, read: map[string]bool{}}
	g.dropped = map[string]bool{}
	o := permissive(m)
	if o.ReadGuard = g; change != nil {
		change(&o)
	}
	return NewServer(o), m, g
}

func TestFailedReadsAreAnnouncedWithAllKeysThatTheClientLacks(t *testing.T) {
	var many []string
	for i := range 300 {
		many = append(many, fmt.Sprint("key", i))
	}
	many[150] = "bad"
	get := func(key string) frame { return frame{opcode: opGetKQ, key: key} }
	multiGet := []frame{get("a"), get("bad")}
	for _, key := range many[:20] {
		multiGet = append(multiGet, get(key))
	}
	for _, c := range []struct {
		input  string
		closes bool
		want   []string
	}{
		{"get k absent\r\n" + setLine("bad", "1") + "incr bad 1\r\n", false, nil},
		{"kai_bulk\r\nget bad\r\n", false, nil},
		{"get a\r\ngets bad\r\nget b\r\n", false, []string{"bad"}},
		{"gat 0 bad\r\n", false, []string{"bad"}},
		{"mg a v\r\nmg bad v\r\nmg b v\r\n", false, []string{"bad"}},
		{"get a\r\nget b bad c\r\nget d\r\n", false, []string{"b", "bad", "c"}},
		{"get a\r\nget " + strings.Join(many, " ") + "\r\nget b\r\n", false, many},
		{"get a\r\nget bad\r\nget b\r\nversion\r\nget c\r\n", true, []string{"bad", "b", "c"}},
		{requests(frame{opcode: opGet, key: "bad"}, frame{opcode: opGet, key: "b"}), false, []string{"bad"}},
		{requests(append(multiGet, frame{opcode: opNoop}, get("b"))...), false, append(many[:20:20], "bad")},
	} {
		s, _, g := guardedServer(func(o *Options) { o.CloseOnError = c.closes })
		send(s, c.input)
		got, want := slices.Sorted(maps.Keys(g.announced)), slices.Sorted(slices.Values(c.want))
		if !slices.Equal(got, want) {
			t.Errorf("%.60q announces %q, want %q", c.input, got, want)
		}
	}
}

func TestProtectedSetOnlyCreates(t *testing.T) {
	refusal := string(appendStatus(nil, new(record.Unread.Result())))
	for _, c := range []struct{ input, reply, value string }{
		{setLine("k", "new"), refusal, "v"},
		{"ms k 3 c\r\nnew\r\n", refusal, "v"},
		{setLine("k", "new") + setLine("absent", "1") + setLine("other", "1"), refusal + "STORED\r\nSTORED\r\n", "v"},
		{"set k 0 0 3 noreply\r\nnew\r\n", "", "new"},
		{"kai_bulk\r\n" + setLine("k", "new"), "OK 0 0\r\nSTORED\r\n", "new"},
		{"append k 0 0 1\r\n2\r\n", "STORED\r\n", "v2"},
		{"add k 0 0 1\r\n2\r\n", "NOT_STORED\r\n", "v"},
	} {
		for _, closes := range []bool{false, true} {
			s, m, g := guardedServer(func(o *Options) { o.CloseOnError = closes })
			g.failed["k"], g.failed["absent"] = true, true
			if got, value := send(s, c.input), string(m.records["k"].Value); got != c.reply || value != c.value {
				t.Errorf("%q gets %q and leaves %q, want %q and %q", c.input, got, value, c.reply, c.value)
			}
		}
	}
	s, _, g := guardedServer(nil)
	g.failed["k"] = true
	set := requests(setFrame(opSet, "k", "new"))
	if got := statuses(parseFrames(t, send(s, set))); !slices.Equal(got, []binaryStatus{statusTemporary}) {
		t.Errorf("a binary set gets %v", got)
	}
	send(s, "get k\r\n")
	if got := send(s, setLine("k", "new")); got != "STORED\r\n" {
		t.Errorf("a set after a successful read gets %q", got)
	}
}

func TestCutOffNodeKeepsLibmemcachedFromReconnecting(t *testing.T) {
	s, _, g := guardedServer(nil)
	g.cutOff = true
	const failure = "_ERROR unavailable (not applied)\r\n"
	input := "get k bad\r\nmg bad v\r\n" + setLine("bad", "1")
	if got, want := send(s, input), "CLIENT"+failure+"SERVER"+failure+"SERVER"+failure; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	input = requests(frame{opcode: opGet, key: "bad"}, frame{opcode: opGetKQ, key: "bad"}, frame{opcode: opNoop})
	if got := statuses(parseFrames(t, send(s, input))); !slices.Equal(got, []binaryStatus{statusTemporary}) {
		t.Errorf("the binary protocol gets %v before the end of its connection", got)
	}
}
