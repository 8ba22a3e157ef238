package memcache

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/record"
)

func wantBudgetFree(t *testing.T, s *Server) {
	t.Helper()
	if len(s.lines.shared)+len(s.lines.overdraft) > 0 {
		t.Errorf("%d shared chunks and %d overdrafts are still held", len(s.lines.shared), len(s.lines.overdraft))
	}
}

// The client sends the whole line before it reads, as client libraries do, and every key is a hit.
func TestGetOf250000LongestKeys(t *testing.T) {
	const keys = 250_000
	s, addr := start(t, Options{Store: trivial{[]byte("v")}})
	nc, prefix := dial(t, addr), strings.Repeat("k", record.MaxKey-6)
	w, r := bufio.NewWriterSize(nc, 1<<16), bufio.NewReaderSize(nc, 1<<16)
	w.WriteString("get")
	for i := range keys {
		fmt.Fprintf(w, " %s%06d", prefix, i)
	}
	w.WriteString("\r\nquit\r\n")
	if err := w.Flush(); err != nil {
		t.Fatal(err)
	}
	var want []byte
	for i := range keys {
		want = fmt.Appendf(want[:0], "VALUE %s%06d 0 1\r\nv\r\n", prefix, i)
		if got, err := r.Peek(len(want)); string(got) != string(want) {
			t.Fatalf("key %d: %q, %v", i, got, err)
		}
		r.Discard(len(want))
	}
	if rest, err := io.ReadAll(r); string(rest) != lineEnd {
		t.Errorf("after the values: %q, %v", rest, err)
	}
	wantBudgetFree(t, s)
}

func TestLongGet(t *testing.T) {
	const hit, cas = "VALUE a 0 1\r\n1\r\n", "VALUE a 0 1 1\r\n1\r\n"
	misses, spaces := strings.Repeat(" "+longKey[1:], 5000), strings.Repeat(" ", 2*maxLine)
	for _, e := range []exchange{
		{"get", "get a" + misses + " a ", hit + hit + lineEnd},
		{"gats", "gats 0 a" + misses, cas + lineEnd},
		{"twice", "get" + misses + " a\ngets" + misses + " a", hit + lineEnd + cas + lineEnd},
		{"spaces", "gat" + spaces + "0" + spaces + "a", hit + lineEnd},
		{"no key", "get" + spaces, lineError},
		{"expiry refused", "gat 9" + misses, lineNoExpiry},
		{"bad key", "get a" + misses + " " + longKey + misses, lineBadFormat},
		{"endless key", "get " + strings.Repeat("k", 3*maxLine), lineBadFormat},
		{"undecided key", "get a" + misses + " u" + misses, "SERVER_ERROR unavailable (not applied)\r\n"},
	} {
		for i, cut := range []int{1 << 20, 4099, 97} {
			m := newModel()
			m.fail = func(op *record.Op) (record.Result, bool) {
				return record.Result{Status: record.Unavailable}, string(op.Key) == "u"
			}
			s := NewServer(Options{Store: m, Order: orders[i]})
			// The connection ends in the middle of another long line.
			got := play(s, []byte("set a 0 0 1\r\n1\r\n"+e.in+"\r\nget a\r\nget"+misses), cut)
			if want := "STORED\r\n" + e.out + hit + lineEnd; got != want {
				t.Errorf("%s in reads of %d: got %.300q, want %q", e.name, cut, got, want)
			}
			wantBudgetFree(t, s)
		}
	}
}

func TestGetBeyondLimitKeepsConnection(t *testing.T) {
	s, addr := start(t, Options{Store: newModel()})
	nc, keys := dial(t, addr), []byte(strings.Repeat(" "+longKey[1:], 1000))
	io.WriteString(nc, "get")
	for range maxGetLine/len(keys) + 2 {
		nc.Write(keys)
	}
	expect(t, nc, lineGetTooLong) // before the line has ended
	wantBudgetFree(t, s)
	io.WriteString(nc, " version\r\nget a\r\n")
	expect(t, nc, lineEnd)
	wantRefusals(t, s, map[string]uint64{"line_too_long": 1})
}

func TestStalledLongGetReturnsItsMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewServer(Options{Store: newModel()})
		client, server := net.Pipe()
		defer client.Close()
		go newConn(s, server).serve()
		line := "get" + strings.Repeat(" "+longKey[1:], 5000)
		io.WriteString(client, line+"\r\n")
		expect(t, client, lineEnd)
		time.Sleep(2 * goneAfter) // a finished line has no deadline
		client.SetDeadline(time.Now().Add(2 * goneAfter))
		io.WriteString(client, line)
		if got, err := io.ReadAll(client); err != nil || string(got) != lineGetStalled {
			t.Errorf("got %q, %v", got, err)
		}
		wantBudgetFree(t, s)
		wantRefusals(t, s, map[string]uint64{"client_stalled": 1})
	})
}

func TestLongGetsShareBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewServer(Options{Store: newModel()})
		s.lines.shared = make(chan struct{}, 4) // less than one line needs
		s.lines.overdraft <- struct{}{}
		line := "get" + strings.Repeat(" "+longKey[1:], 5000)
		if got := pipeline(s, line+";get a"); got != lineGetBusy+lineEnd {
			t.Errorf("without memory: %q", got)
		}
		var clients sync.WaitGroup
		for range 5 {
			clients.Go(func() {
				if got := pipeline(s, line); got != lineEnd {
					t.Errorf("after waiting for memory: %q", got)
				}
			})
		}
		time.Sleep(chunkWait / 2)
		<-s.lines.overdraft
		clients.Wait()
		wantBudgetFree(t, s)
		wantRefusals(t, s, map[string]uint64{"line_too_long": 1})
	})
}
