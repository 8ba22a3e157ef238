package memcache

import (
	"bytes"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// wantRefusals checks the counts that are not zero.
func wantRefusals(t *testing.T, s *Server, want map[string]uint64) {
	t.Helper()
	got := map[string]uint64{}
	s.Refusals(func(cause, _ string, count uint64) {
		if count > 0 {
			got[cause] = count
		}
	})
	if !maps.Equal(got, want) {
		t.Errorf("refusals %v, want %v", got, want)
	}
}

func TestRefusalsAreCountedByCause(t *testing.T) {
	for _, c := range []struct {
		cause string
		count uint64
		lines string
	}{
		{"expiry_disabled", 4, "set a 0 9 1;1;set a 0 9 1 noreply;1;touch a 9 noreply;gat 9 a"},
		{"expiry_disabled", 5, "ms a 1 T9 q;1;mg a T9;mg a N9;ma a N9;md a I T9;mg a R9 N0 T0"},
		{"too_large", 2, "set a 0 0 3;123;set a 0 0 3 noreply;123"},
		{"too_large", 2, "set a 0 0 2;12;append a 0 0 1;3;prepend a 0 0 1 noreply;0"},
		{"flush_disabled", 2, "flush_all;flush_all noreply"},
		{"unsupported_command", 3, "cache_memlimit 1 noreply;stats cachedump;shutdown"},
		{"malformed", 4, ";get;incr a x noreply;delete " + longKey},
		{"noreply_failed", 1, "set a 0 0 1;x;incr a 1 noreply;incr a 1;add a 0 0 1 noreply;1;delete b noreply"},
		{"line_too_long", 1, strings.Repeat("x", 2*baseBuffer)},
		{"wrong_protocol", 1, "GET / HTTP/1.1"},
	} {
		t.Run(c.cause, func(t *testing.T) {
			m := newModel()
			m.limit = 2
			s := NewServer(Options{Store: m, MaxValueBytes: m.limit})
			pipeline(s, c.lines)
			stat := "STAT kai_refused_" + c.cause + " "
			before, after, _ := strings.Cut(pipeline(s, "stats;stats reset;stats"), "RESET")
			if !strings.Contains(before, fmt.Sprint(stat, c.count)) || !strings.Contains(after, stat+"0") {
				t.Errorf("stats: %s\nafter a reset: %s", before, after)
			}
			wantRefusals(t, s, map[string]uint64{c.cause: c.count})
		})
	}
}

func TestRefusalLogIsLimitedPerCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		s := NewServer(Options{Store: newModel(), Logger: slog.New(slog.NewTextHandler(&log, nil))})
		for range 2 {
			pipeline(s, strings.Repeat("touch secret 9 noreply;flush_all;secret;", 50)+"quit")
			time.Sleep(time.Minute)
		}
		for _, k := range []cause{causeExpiryDisabled, causeFlushDisabled, causeUnsupported} {
			if n := strings.Count(log.String(), causes[k].fix); n != 2 {
				t.Errorf("%s was logged %d times in two minutes", causes[k].name, n)
			}
		}
		if strings.Contains(log.String(), "secret") {
			t.Errorf("the log holds client data: %s", &log)
		}
	})
}

func TestRequestLargerThanBufferGetsError(t *testing.T) {
	s := NewServer(Options{Store: newModel()})
	got := pipeline(s, "get a;set a 0 0 1048576"+strings.Repeat(" ", 3000)+";"+strings.Repeat("x", 1<<20))
	if got != lineEnd+lineTooLong {
		t.Errorf("got %q", got)
	}
	wantRefusals(t, s, map[string]uint64{"line_too_long": 1})
}

// stalled is a connection that the kernel has given up on.
type stalled struct{ *scripted }

func (stalled) Write([]byte) (int, error) { return 0, os.NewSyscallError("write", syscall.ETIMEDOUT) }

func TestStalledClientIsCounted(t *testing.T) {
	s := NewServer(Options{Store: newModel()})
	newConn(s, stalled{&scripted{input: []byte("get a\r\n"), cut: 100}}).serve()
	wantRefusals(t, s, map[string]uint64{"client_stalled": 1})
}
