package memcache

import (
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/node/internal/replication/session"
	"kai/node/record"
)

// spy is a Store that records how operations are grouped. With deferring, it runs one operation at a time.
type spy struct {
	modelSession
	groups    []string
	deferring bool
}

func newSpy() *spy { return &spy{modelSession: modelSession{newModel()}} }

func (s *spy) Open(session.Client) session.Session { return s }

func (s *spy) Execute(ops []record.Op, results []record.Result) time.Duration {
	for ; s.deferring && len(ops) > 1; ops = ops[:len(ops)-1] {
		results[len(ops)-1] = record.Deferred.Result()
	}
	var group []string
	s.mu.Lock()
	for i := range ops {
		group = append(group, fmt.Sprintf("%s %s", ops[i].Kind, ops[i].Key))
	}
	if len(group) > 0 {
		s.groups = append(s.groups, strings.Join(group, ", "))
	}
	s.mu.Unlock()
	return s.modelSession.Execute(ops, results)
}

func send(s *Server, in string) string { return play(s, []byte(in), 1<<20) }

func TestGroupsOfMetaAndBinary(t *testing.T) {
	getKQ := func(key string) frame { return frame{opcode: opGetKQ, key: key} }
	for _, c := range []struct{ name, in, want string }{
		{"meta batch", lines("mg a v q;ms b 1;1;get c;mg d v t"), "get a, set b, get c, get d"},
		{"quiet meta mutations", lines("ms a 1 q;1;ms b 1 q;1;md c q;md d q;ma e q;ma f q;mg g"),
			"set a, set b, delete c, delete d, incr e, incr f; get g"},
		{"mn ends a batch", lines("ms a 1;1;mn;ms b 1;1"), "set a; set b"},
		{"a possible claim is not batched with a set", lines("ms a 1;1;mg a N0;mg a N0"), "set a; get a, get a"},
		{"reads never write", lines("ms a 1;1;mn;mg a v h l u t c s f k;me a;mg a R30;mg a N0"),
			"set a; get a; get a; get a; get a"},
		{"only the first mg of a stale value writes", lines("ms a 1;1;md a I;get a;mn;mg a;mn;mg a"),
			"set a; delete a; get a; get a; gat a; get a"},
		{"binary batch", requests(getKQ("a"), setFrame(opSet, "b", "1"), getKQ("c"), frame{opcode: opNoop}, getKQ("d")),
			"get a, set b, get c; get d"},
		{"quiet binary mutations", requests(setFrame(opSetQ, "a", "1"), setFrame(opSetQ, "b", "1"), getKQ("c")),
			"set a; set b; get c"},
	} {
		store := newSpy()
		send(NewServer(Options{Store: store}), c.in)
		if got := strings.Join(store.groups, "; "); got != c.want {
			t.Errorf("%s: groups %q, want %q", c.name, got, c.want)
		}
	}
}

func TestClaimsSurviveDeferral(t *testing.T) {
	store := newSpy()
	s := NewServer(Options{Store: store})
	store.fail = func(*record.Op) (record.Result, bool) { // only the first group is not deferred
		store.deferring = true
		return record.Result{}, false
	}
	if got, want := send(s, lines("mg a N0;mg b N0;mg a N0")), lines("HD W;HD W;HD Z"); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestReadsAreServedWhenClaimsAreRefused(t *testing.T) {
	m := newModel()
	s := NewServer(Options{Store: m})
	send(s, lines("ms a 1;1;md a I"))
	m.fail = func(op *record.Op) (record.Result, bool) {
		return record.Result{Status: record.Unavailable, Detail: "sealed"}, op.Mutates()
	}
	want := lines("VA 1 X;1;SERVER_ERROR unavailable (not applied): sealed")
	if got := send(s, lines("mg a v;mg b N0")); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestBinaryRefusalsNameTheirSetting(t *testing.T) {
	s := NewServer(Options{Store: newModel()})
	got := parseFrames(t, send(s, requests(
		frame{opcode: opSetQ, key: "a", extras: words(0, 9), value: "1"},
		frame{opcode: opTouch, key: "a", extras: words(9)},
		frame{opcode: opGatKQ, key: "a", extras: words(9)},
		frame{opcode: opIncr, key: "a", extras: words(0, 1, 0, 0, 9)},
		frame{opcode: opFlushQ},
	)))
	settings := append(slices.Repeat([]string{"KAI_EXPIRATION"}, 4), "KAI_FLUSH_ALL")
	for i, setting := range settings {
		if i >= len(got) || got[i].status == statusOK || !strings.Contains(got[i].value, setting) {
			t.Fatalf("reply %d does not name %s: %+v", i, setting, got)
		}
	}
	wantRefusals(t, s, map[string]uint64{"expiry_disabled": 4, "flush_disabled": 1})
}

func TestFailuresAreNeverQuietOrMisses(t *testing.T) {
	for status, want := range map[record.Status]binaryStatus{
		record.Unknown: statusInternal, record.Corrupt: statusInternal, record.NoStatus: statusInternal,
		record.Unavailable: statusTemporary,
	} {
		m := newModel()
		m.fail = func(*record.Op) (record.Result, bool) { return record.Result{Status: status}, true }
		s := NewServer(Options{Store: m})
		line := string(appendStatus(nil, &record.Result{Status: status}))
		meta, frames := "mg a q v;me a", []frame{{opcode: opGetKQ, key: "a"}, {opcode: opGet, key: "a"}}
		if status != record.Unavailable { // which quiet mutations retry for seconds
			meta, frames = meta+";ms a 1 q;1", append(frames, setFrame(opSetQ, "a", "1"))
		}
		if got := send(s, lines(meta)); got != strings.Repeat(line, len(frames)) {
			t.Errorf("%v: meta answered %q", status, got)
		}
		got := parseFrames(t, send(s, requests(frames...)))
		if len(got) != len(frames) || slices.ContainsFunc(got, func(f frame) bool { return f.status != want }) {
			t.Fatalf("%v: binary answered %+v", status, got)
		}
		if got[0].key != "a" || got[0].value != "" || got[1].value+"\r\n" != line {
			t.Errorf("%v: binary answered %+v", status, got)
		}
	}
}

func TestNoProtocolNamesAnInternalKey(t *testing.T) {
	store := newSpy()
	s := NewServer(Options{Store: store})
	for n := record.MaxKey + 1; n <= record.MaxInternalKey; n++ {
		key := strings.Repeat("k", n)
		encoded := base64.StdEncoding.EncodeToString([]byte(key))
		send(s, requests(frame{opcode: opGet, key: key}))
		for _, command := range []string{"mg %s", "me %s", "md %s", "ma %s", "ms %s 1"} {
			send(s, lines(fmt.Sprintf(command, key)+";1;"+fmt.Sprintf(command, encoded)+" b;1"))
			send(s, lines(fmt.Sprintf(command, strings.Repeat("\r", n)+"YQ==")+" Ob;1"))
		}
	}
	if len(store.groups) > 0 {
		t.Errorf("the Store received %q", store.groups)
	}
}

func TestBinaryStats(t *testing.T) {
	got := parseFrames(t, send(NewServer(permissive(newModel())), requests(frame{opcode: opStat})))
	if !slices.Contains(got, frame{opcode: opStat, key: "curr_items", value: "7"}) ||
		got[len(got)-1] != (frame{opcode: opStat}) {
		t.Errorf("got %+v", got)
	}
}
