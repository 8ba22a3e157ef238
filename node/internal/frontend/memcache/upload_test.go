package memcache

import (
	"crypto/tls"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"kai/node/internal/test/testwait"
	"kai/node/record"
)

// withSpool adds a spool of the given size to o. The default budget has one buffer of each size.
func withSpool(t *testing.T, o Options, bytes int64) Options {
	o.BufferBytes = max(o.BufferBytes, 1)
	o.SpoolDir, o.SpoolBytes = t.TempDir(), func() int64 { return bytes }
	return o
}

// spoolingServer reserves even the only buffer of a size, so that every request of that size passes through the spool.
func spoolingServer(o Options) *Server {
	s := NewServer(o)
	for _, class := range s.large.classes {
		class.reserve = max(class.reserve, 1)
	}
	return s
}

// noise returns letters in which a misplaced block shows.
func noise(n int) string {
	b := make([]byte, n)
	for i := range b {
		b[i] = 'a' + byte(rand.N(26))
	}
	return string(b)
}

func setTo(key, value string) string {
	return fmt.Sprintf("set %s 0 0 %d\r\n%s\r\n", key, len(value), value)
}

func hitOf(key, value string) string {
	return fmt.Sprintf("VALUE %s 0 %d\r\n%s\r\n", key, len(value), value)
}

func mustSend(t *testing.T, nc net.Conn, s string) {
	t.Helper()
	if _, err := io.WriteString(nc, s); err != nil {
		t.Fatal(err)
	}
}

// dialBounded returns a connection on which a wait for other clients fails the test. config may be nil.
func dialBounded(t *testing.T, addr string, config *tls.Config) net.Conn {
	nc := dial(t, addr)
	if err := nc.SetDeadline(time.Now().Add(evictAfter * 9 / 10)); err != nil {
		t.Fatal(err)
	}
	if config != nil {
		return tls.Client(nc, config)
	}
	return nc
}

func TestStalledSendersDelayOnlyThemselves(t *testing.T) {
	const opSet = 0x01
	value := noise(1 << 20)
	kinds := map[string]func(key string, size int) (request, reply string){
		"text": func(key string, size int) (string, string) { return setTo(key, value[:size]), lineStored },
		"meta": func(key string, size int) (string, string) {
			return fmt.Sprintf("ms %s %d\r\n%s\r\n", key, size, value[:size]), "HD\r\n"
		},
		"binary": func(key string, size int) (string, string) {
			return requests(setFrame(opSet, key, value[:size])), "\x81\x01\x00\x00\x00\x00\x00\x00"
		},
		"get": func(_ string, size int) (string, string) {
			return "get" + strings.Repeat(" "+longKey[1:], size/200) + "\r\n", lineEnd
		},
	}
	sizes := []int{20_000, 100_000, 1_000_000, 1 << 20}
	for name, kind := range kinds {
		for _, secure := range []bool{false, true} {
			t.Run(fmt.Sprint(name, "/tls=", secure), func(t *testing.T) {
				o := withSpool(t, Options{Store: newModel(), BufferBytes: 7 << 20}, 1<<30)
				var config *tls.Config
				if secure {
					config = withTLS(t, &o)
				}
				s := spoolingServer(o)
				s.lines.shared = make(chan struct{}, 4)
				addr := serveWith(t, s, nil)
				var finish []func()
				for i := range 24 {
					nc, key, size := dialBounded(t, addr, config), fmt.Sprint("slow", i), sizes[i%len(sizes)]
					request, reply := kind(key, size)
					mustSend(t, nc, request[:len(request)-10])
					finish = append(finish, func() {
						mustSend(t, nc, request[len(request)-10:])
						expect(t, nc, reply)
						if check := dialBounded(t, addr, config); name != "get" {
							mustSend(t, check, "get "+key+"\r\n")
							expect(t, check, hitOf(key, value[:size]))
						}
					})
				}
				for _, size := range sizes {
					for _, fast := range kinds {
						nc := dialBounded(t, addr, config)
						request, reply := fast("fast", size)
						mustSend(t, nc, request)
						expect(t, nc, reply)
					}
				}
				for _, f := range finish {
					f()
				}
				wantRefusals(t, s, nil)
				testwait.Until(t, "the spool is closed", func() bool { return spoolClosed(s) })
				if left, err := os.ReadDir(o.SpoolDir); err != nil || len(left) > 0 {
					t.Errorf("files left: %v, %v", left, err)
				}
			})
		}
	}
}

func spoolClosed(s *Server) bool {
	s.spool.mu.Lock()
	defer s.spool.mu.Unlock()
	return s.spool.file == nil
}

func spoolUsed(s *Server) int {
	s.spool.mu.Lock()
	defer s.spool.mu.Unlock()
	return s.spool.used() * spoolBlock
}

// The replies are the same wherever reads end, and whenever the spool turns out to be full or broken.
func TestSpooledPipeline(t *testing.T) {
	a, b := noise(300_000), noise(3*spoolBlock-len("set b 0 0 12345\r\n\r\n"))
	misses := strings.Repeat(" "+longKey[1:], 500)
	in := setTo("a", a) + setTo("b", b) + "get b" + misses + " a" + misses + " b\r\n" + setTo("c", a)[:100_000]
	want := lineStored + lineStored + hitOf("b", b) + hitOf("a", a) + hitOf("b", b) + lineEnd
	for _, bytes := range []int64{-1, 0, 2 * spoolBlock, 8 * spoolBlock, 1 << 30} {
		for _, cut := range []int{1 << 20, spoolBlock, 4099, 97} {
			o := withSpool(t, Options{Store: newModel()}, bytes)
			if bytes < 0 {
				o.SpoolDir, o.SpoolBytes = filepath.Join(o.SpoolDir, "missing"), func() int64 { return 1 << 30 }
			}
			s := spoolingServer(o)
			if bytes == 1<<30 {
				s.lines.shared = make(chan struct{}, 1)
			}
			if got := play(s, []byte(in), cut); got != want {
				t.Errorf("spool of %d bytes, reads of %d: got %d bytes, %.60q", bytes, cut, len(got), got)
			}
			size := int64(s.spool.blocks) * spoolBlock
			if held, _ := s.Buffers(); held > 0 || spoolUsed(s) > 0 || size > o.SpoolBytes() {
				t.Errorf("spool of %d bytes: size %d, used %d; buffers: %d", bytes, size, spoolUsed(s), held)
			}
			wantBudgetFree(t, s)
			s.spool.trim()
		}
	}
}

func TestUnreadRepliesKeepNoReservedBuffer(t *testing.T) {
	for _, request := range []string{setOf("k", 50_000), "get" + strings.Repeat(" k", 25_000) + "\r\n"} {
		executed := make(chan struct{}, 1)
		store := hooked{newModel(), func(ops []record.Op, _ []record.Result) {
			if len(executed) == 0 {
				executed <- struct{}{}
			}
		}}
		s := spoolingServer(withSpool(t, Options{Store: store}, 1<<30))
		client, server := net.Pipe() // it takes no reply
		c := newConn(s, server)
		c.owner = &listening{ctx: t.Context()}
		go c.serve()
		mustSend(t, client, request)
		<-executed
		testwait.Until(t, "no buffer is held", func() bool { bytes, _ := s.Buffers(); return bytes == 0 })
		if err := client.Close(); err != nil {
			t.Error(err)
		}
	}
}

func TestSenderIsEvictedOnlyFromAFullSpool(t *testing.T) {
	s := spoolingServer(withSpool(t, Options{Store: newModel(), Starved: func() bool { return true }}, 3*spoolBlock))
	s.large.evictAfter = 0
	addr := serveWith(t, s, nil)
	slow, set := dialBounded(t, addr, nil), setOf("a", 60_000)
	stall := func() {
		mustSend(t, slow, set[:55_000])
		testwait.Until(t, "the spool is full", func() bool { return spoolUsed(s) == 3*spoolBlock })
	}
	stall()
	time.Sleep(2 * lookEvery)
	mustSend(t, slow, set[55_000:])
	expect(t, slow, lineStored)

	stall()
	s.large.classes[0].slots <- struct{}{}
	other := dialBounded(t, addr, nil)
	mustSend(t, other, setOf("b", 20_000))
	expect(t, slow, lineEvicted)
	if _, waiting := s.Buffers(); waiting != 1 {
		t.Errorf("%d connections are reported as waiting", waiting)
	}
	<-s.large.classes[0].slots
	expect(t, other, lineStored)
}

func TestUnreadableSpoolGivesNoWrongReply(t *testing.T) {
	get := "get" + strings.Repeat(" "+longKey[1:], 500) + "\r\n"
	for request, want := range map[string]string{setOf("a", 5*spoolBlock-50): lineSpoolFailed, get: ""} {
		s := spoolingServer(withSpool(t, Options{Store: newModel()}, 1<<30))
		s.lines.shared = make(chan struct{}, 1)
		file, err := os.OpenFile(filepath.Join(t.TempDir(), "spool"), os.O_CREATE|os.O_WRONLY, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		s.spool.file = file
		if got := play(s, []byte(request), 1<<20); got != want {
			t.Errorf("%.10q: got %q, want %q", request, got, want)
		}
		s.spool.trim()
	}
}

func TestSpooledGetIsCheckedWhole(t *testing.T) {
	store, own := newSpy(), strings.Repeat(" cart:1", 10_000)
	o := withSpool(t, guarded(t, newModel()), 1<<30)
	o.Store = store
	s := spoolingServer(o)
	s.lines.shared = make(chan struct{})
	defer s.spool.trim()
	for _, keys := range []string{own + " foreign" + own, own + " foreign"} {
		if got := asUser(t, s, "cart pw", "get"+keys+"\r\n"); got != lineForeignKey || len(store.groups) > 0 {
			t.Errorf("got %q after %d groups", got, len(store.groups))
		}
	}
}

// The refusal must not stay in the batch, which returns to the pool while the connection waits.
func TestDivertedGetIsRefusedAtOnce(t *testing.T) {
	addr := serveWith(t, spoolingServer(withSpool(t, Options{Store: newModel()}, 1<<30)), nil)
	nc := dialBounded(t, addr, nil)
	mustSend(t, nc, "get "+strings.Repeat("k", baseBuffer-len("get ")))
	expect(t, nc, lineBadFormat)
	mustSend(t, nc, "\r\nget a\r\n")
	expect(t, nc, lineEnd)
}
