package memcache

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"kai/node/internal/base/caller"
	"kai/node/internal/replication/session"
	"kai/node/record"
)

// parentLog is a Store for one connection that notes the parent of each operation.
type parentLog struct {
	inner  session.Session
	caller *caller.Caller

	mu   sync.Mutex
	seen []string
}

func (l *parentLog) Open(c session.Client) session.Session {
	l.caller = c.Caller
	return l
}

func (l *parentLog) Release() { l.inner.Release() }
func (l *parentLog) Close()   { l.inner.Close() }

func (l *parentLog) Execute(ops []record.Op, results []record.Result) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, op := range ops {
		span := byte(0)
		if p := l.caller.Parent(op.Key); p != nil {
			span = p.Span[7]
		}
		l.seen = append(l.seen, fmt.Sprintf("%s %d", op.Kind, span))
	}
	return l.inner.Execute(ops, results)
}

// tracedCommands is one pipeline on one key. Each traceparent has its own span ID.
func tracedCommands() string {
	parent := func(span int) string { return fmt.Sprintf("00-0123456789abcdef0123456789abcdef-%016x-01", span) }
	return "ms k 1 P" + parent(1) + "\r\n1\r\n" +
		"mg k v\r\n" +
		"mg k L" + parent(2) + " v k\r\n" +
		"mg aw== b v Pproxy/hint L" + parent(3) + "\r\n" +
		"ma k v P" + parent(4) + "\r\n" +
		"mg k v P00-malformed\r\n" +
		"md k P" + parent(5) + "\r\n" +
		"me k P" + parent(6) + "\r\n" +
		"mg k N0 P" + parent(7) + "\r\n"
}

func TestTraceparentBelongsToItsCommand(t *testing.T) {
	m := newModel()
	log, o := &parentLog{inner: m.Open(session.Client{})}, permissive(m)
	o.Store = log
	_, addr := start(t, o)
	nc := dial(t, addr)
	// The second batch has its key where the first one had a traced key.
	for _, batch := range []string{tracedCommands(), "mg k\r\n"} {
		if _, err := nc.Write([]byte(batch + "mn\r\n")); err != nil {
			t.Fatal(err)
		}
		for reply := ""; !strings.HasSuffix(reply, "MN\r\n"); {
			var buf [512]byte
			n, err := nc.Read(buf[:])
			if err != nil {
				t.Fatal(err)
			}
			reply += string(buf[:n])
		}
	}
	log.mu.Lock()
	defer log.mu.Unlock()
	const want = "set 1, get 0, get 2, get 3, incr 4, get 0, delete 5, get 6, get 7, gat 7, get 0"
	if got := strings.Join(log.seen, ", "); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	if log.caller.Peer.String() != nc.LocalAddr().String() {
		t.Errorf("the caller is %v, want %v", log.caller.Peer, nc.LocalAddr())
	}
}

func TestMemcachedIgnoresTraceparent(t *testing.T) {
	theirs := talkAndQuit(t, memcached(t), tracedCommands(), nil)
	_, addr := start(t, permissive(newModel()))
	if ours := talkAndQuit(t, addr, tracedCommands(), nil); ours != theirs || strings.Contains(theirs, "CLIENT_ERROR") {
		t.Errorf("memcached replied %q, Kai %q", theirs, ours)
	}
}
