package memcache

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"testing"

	"kai/node/internal/replication/session"
	"kai/node/internal/test/mutant"
	"kai/node/record"
)

// failingAt returns a store with the key "k", in which every operation on the key "bad" ends with status.
func failingAt(status record.Status) *model {
	m := newModel()
	m.fail = func(op *record.Op) (record.Result, bool) {
		return record.Result{Status: status}, string(op.Key) == "bad"
	}
	set := record.Op{Kind: record.Set, Key: []byte("k"), Value: []byte("v")}
	m.Open(session.Client{}).Execute([]record.Op{set}, make([]record.Result, 1))
	return m
}

func closesOnEveryFailure(t *testing.T) (err error) {
	const first, reply = "get k\r\nversion\r\n", "VALUE k 0 1\r\nv\r\nEND\r\n" + versionLine
	for _, status := range []record.Status{record.Unavailable, record.Unknown, record.Corrupt} {
		m := failingAt(status)
		o := permissive(m)
		o.CloseOnError = true
		s := NewServer(o)
		for _, command := range []string{
			"get bad\r\n", "get k bad k\r\n", "gats 0 bad\r\n", "mg bad v\r\n", "mg bad v q\r\n", setLine("bad", "1"),
			"delete bad\r\n", "incr bad 1\r\n", "md bad\r\n",
		} {
			got := send(s, first+command+"version\r\n"+setLine("later", "1"))
			if got != reply || m.records["later"] != nil {
				err = errors.Join(err, fmt.Errorf("%q with %v is answered with %q", command, status, got))
			}
		}
		for _, f := range []frame{
			{opcode: opGet, key: "bad"}, {opcode: opGetKQ, key: "bad"}, setFrame(opSet, "bad", "1"),
		} {
			input := requests(frame{opcode: opGet, key: "k"}, f, frame{opcode: opNoop})
			if got := statuses(parseFrames(t, send(s, input))); !slices.Equal(got, []binaryStatus{statusOK}) {
				err = errors.Join(err, fmt.Errorf("opcode %#x with %v is answered with %v", f.opcode, status, got))
			}
		}
	}
	return err
}

func TestCloseOnError(t *testing.T) {
	if err := closesOnEveryFailure(t); err != nil {
		t.Error(err)
	}
}

func TestCloseOnErrorDeliversEarlierRepliesAndResets(t *testing.T) {
	o := permissive(failingAt(record.Unavailable))
	o.CloseOnError = true
	_, addr := start(t, o)
	nc := dial(t, addr)
	sendText(t, nc, "version\r\nget bad\r\n")
	expect(t, nc, versionLine)
	reset(t, nc)
}

func TestMutantOfCloseOnError(t *testing.T) {
	mutant.Catch(t, "is answered with", func() error { return closesOnEveryFailure(t) }, "memcache.CloseOnError")
}

func TestCloseOnErrorKeepsOtherReplies(t *testing.T) {
	o := permissive(failingAt(record.Unknown))
	o.CloseOnError, o.MaxValueBytes, o.Expiration = true, 4, false
	_, addr := start(t, o)
	got := talk(t, addr, "get absent\r\n"+setLine("k", "large")+"touch k 9\r\nadd k 0 0 1\r\n1\r\n"+
		"set bad 0 0 1 noreply\r\n1\r\nversion\r\n")
	if want := lineEnd + lineTooLarge + lineNoExpiry + "NOT_STORED\r\n" + versionLine; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestCloseOnErrorReplacesFixedRefusals(t *testing.T) {
	o := permissive(newModel())
	o.CloseOnError, o.NowChecked, o.MaxConnections = true, func() bool { return false }, 1
	s, addr := start(t, o)
	if got := pipeline(s, "version;gat 9 k;version;"); got != versionLine {
		t.Errorf("an unchecked clock: got %q", got)
	}
	open := dial(t, addr)
	sendText(t, open, "version\r\n")
	expect(t, open, versionLine)
	if beyond, err := net.Dial("tcp", addr); err == nil {
		reset(t, beyond)
	} else if !errors.Is(err, syscall.ECONNRESET) {
		t.Error(err)
	}
	sendText(t, open, "gat 9 k\r\n")
	reset(t, open)
}

func TestCloseOnErrorReplacesARefusedTextFlush(t *testing.T) {
	for user, why := range map[string]cause{"all": causeFlushDisabled, "shop": causeAccessDenied} {
		o := permissive(newModel())
		o.CloseOnError, o.FlushAll = true, false
		o.Security.Users = newUserFile(t, "all:pw\nshop:pw\nprefix shop shop:\n").Load
		s, addr := start(t, o)
		nc := dial(t, addr)
		sendText(t, nc, login(user+" pw")+"flush_all noreply\r\nversion\r\nflush_all\r\n")
		expect(t, nc, "STORED\r\n"+versionLine)
		reset(t, nc)
		if got := refusalsOf(s, why); got != 2 {
			t.Errorf("user %s: counted %d refusals, want 2", user, got)
		}
	}
	s := NewServer(Options{Store: newModel(), CloseOnError: true})
	got := statuses(parseFrames(t, send(s, requests(frame{opcode: opFlush}))))
	if !slices.Equal(got, []binaryStatus{statusForbidden}) {
		t.Errorf("a binary flush is answered with %v", got)
	}
}

func TestCloseOnErrorAtAStop(t *testing.T) {
	o := permissive(newModel())
	o.CloseOnError = true
	addr, stop, done := serving(t, o)
	nc := dial(t, addr)
	sendText(t, nc, "version\r\nget incomple")
	expect(t, nc, versionLine)
	stop()
	reset(t, nc)
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestAUsersRuleOverridesCloseOnError(t *testing.T) {
	for _, byDefault := range []bool{false, true} {
		o := permissive(failingAt(record.Unavailable))
		o.CloseOnError = byDefault
		o.Security.Users = newUserFile(t, "a:pw\nb:pw\nc:pw\nerrors a close\nerrors b reply\n").Load
		_, addr := start(t, o)
		for user, closes := range map[string]bool{"a": true, "b": false, "c": byDefault} {
			if got := talk(t, addr, login(user+" pw")+"get bad\r\n"); strings.Contains(got, "SERVER_ERROR") == closes {
				t.Errorf("user %s on a node with CloseOnError %t: got %q", user, byDefault, got)
			}
		}
	}
}
