//go:build unix

package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"strings"
	"sync"
	"testing"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func contains(t *testing.T, text string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if !strings.Contains(text, want) {
			t.Errorf("%q is missing from:\n%s", want, text)
		}
	}
}

// listen serves connections on loopback until the test ends, and returns the address.
func listen(t *testing.T, serve func(net.Conn)) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				serve(conn)
				_ = conn.Close()
			}()
		}
	}()
	return listener.Addr().String()
}

// store is a memcache server whose data and replies a test can falsify.
type store struct {
	mu             sync.Mutex
	data, snapshot map[string]string
	reply          string // replaces every reply
	drop           string // this command is acknowledged once without effect
}

func newStore(t *testing.T) (*store, *ledger) {
	s := &store{data: map[string]string{}}
	l := newLedger(listen(t, func(conn net.Conn) {
		for lines := bufio.NewScanner(conn); lines.Scan(); {
			words := strings.Fields(lines.Text())
			if words[0] == "set" || words[0] == "append" {
				lines.Scan()
			}
			s.with(func() {
				reply := s.apply(words[0], words[1:], lines.Text())
				if s.reply != "" {
					reply = s.reply
				}
				_, _ = io.WriteString(conn, reply+"\r\n")
			})
		}
	}))
	t.Cleanup(func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.client.close()
	})
	return s, l
}

func (s *store) with(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

func (s *store) apply(verb string, keys []string, value string) (reply string) {
	data := s.data
	if verb == s.drop {
		data, s.drop = maps.Clone(data), ""
	}
	_, exists := data[keys[0]]
	switch {
	case verb == "get":
		for _, key := range keys {
			if value, ok := data[key]; ok {
				reply += fmt.Sprintf("VALUE %s 0 %d\r\n%s\r\n", key, len(value), value)
			}
		}
		return reply + "END"
	case verb == "delete" && exists:
		delete(data, keys[0])
		return "DELETED"
	case verb == "delete":
		return "NOT_FOUND"
	case verb == "append" && !exists:
		return "NOT_STORED"
	}
	data[keys[0]] += value
	return "STORED"
}

func expectLost(t *testing.T, l *ledger, want int) {
	t.Helper()
	a, err := l.audit(t.Context())
	check(t, err)
	if a.Lost != want || a.Acknowledged < freshWrites {
		t.Fatalf("the audit is %+v, want %d lost", a, want)
	}
}

func TestLedgerNoticesOneLostWrite(t *testing.T) {
	for name, lose := range map[string]func(*store){
		"set":                  func(s *store) { s.drop = "set" },
		"append":               func(s *store) { s.drop = "append" },
		"delete":               func(s *store) { s.drop = "delete" },
		"wrong value":          func(s *store) { s.data[keyName(70)] = s.data[keyName(71)] },
		"before it is deleted": func(s *store) { delete(s.data, keyName(30)) },
		"before an append":     func(s *store) { delete(s.data, keyName(31)) },
	} {
		t.Run(name, func(t *testing.T) {
			s, l := newStore(t)
			expectLost(t, l, 0)
			s.with(func() { lose(s) })
			expectLost(t, l, 1)
		})
	}
}

func TestLedgerAllowsEitherOutcomeOfAFailedWrite(t *testing.T) {
	for _, applied := range []bool{true, false} {
		s, l := newStore(t)
		expectLost(t, l, 0)
		s.with(func() { s.snapshot, s.reply = maps.Clone(s.data), "SERVER_ERROR timeout (outcome unknown)" })
		for range 20 {
			if l.write() == nil {
				t.Fatal("an error counted as an acknowledgement")
			}
		}
		s.with(func() {
			s.reply = ""
			if !applied {
				s.data = s.snapshot
			}
		})
		for range 4 { // until the keys in doubt are old enough for a second write
			expectLost(t, l, 0)
		}
	}
}

func TestAuditFailsWithoutAnswers(t *testing.T) {
	s, l := newStore(t)
	expectLost(t, l, 0)
	s.with(func() { s.reply = "SERVER_ERROR no quorum" })
	expired, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := l.audit(expired)
	contains(t, fmt.Sprint(err), "accepts no writes", "no quorum")
	l.paused = true
	_, err = l.audit(expired)
	contains(t, fmt.Sprint(err), "cannot read", "no quorum")
}
