package memcache

import (
	"os"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/test/testwait"
)

// frozenFile neither writes nor closes until thaw is closed.
type frozenFile struct {
	*os.File
	thaw chan struct{}
}

func (f frozenFile) WriteAt(p []byte, _ int64) (int, error) { <-f.thaw; return len(p), nil }
func (f frozenFile) Close() error                           { <-f.thaw; return nil }

func TestSpoolDoesNotJoinAHungWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, thaw := &NewServer(withSpool(t, Options{Store: newModel()}, 1<<30)).spool, make(chan struct{})
		s.file = frozenFile{thaw: thaw}
		block := make([]byte, spoolBlock)
		go s.append(&spooled{}, block)
		time.Sleep(spoolHangs)
		if s.append(&spooled{}, block) {
			t.Error("the spool accepts a write while another one hangs")
		}
		close(thaw)
		synctest.Wait()
		var e spooled
		if !s.append(&e, block) {
			t.Error("the spool refuses a write after the disk has recovered")
		}
		s.truncate(&e, 0)
		if s.limit = func() int64 { return 0 }; s.append(&e, block) {
			t.Error("the spool reuses a block although its limit is 0")
		}
	})
}

// The disk hangs meanwhile, which must not stop the sweep.
func TestTheOnlyBufferOfASizeIsUsedAndTakenBack(t *testing.T) {
	s, thaw := NewServer(withSpool(t, Options{Store: newModel()}, 1<<30)), make(chan struct{})
	defer close(thaw)
	s.large.evictAfter, s.spool.file = 0, frozenFile{thaw: thaw}
	addr := serveWith(t, s, nil)
	testwait.Until(t, "the file is being closed", func() bool { return spoolClosed(s) })
	slow, other := dialBounded(t, addr, nil), dialBounded(t, addr, nil)
	mustSend(t, slow, setOf("a", 60_000)[:55_000])
	testwait.Until(t, "the buffer is taken", func() bool { bytes, _ := s.Buffers(); return bytes > 0 })
	if !spoolClosed(s) {
		t.Error("an idle server uses the spool")
	}
	mustSend(t, other, setOf("b", 60_000))
	expect(t, slow, lineEvicted)
	expect(t, other, lineStored)
}

func TestASilentUploadIsEnded(t *testing.T) {
	for _, newServer := range []func(Options) *Server{NewServer, spoolingServer} {
		s := newServer(withSpool(t, Options{Store: newModel()}, 1<<30))
		addr, set := serveWith(t, s, nil), setOf("a", 60_000)
		idle, silent := dialBounded(t, addr, nil), dialBounded(t, addr, nil)
		mustSend(t, idle, set)
		expect(t, idle, lineStored)
		mustSend(t, silent, set[:55_000])
		testwait.Until(t, "the upload is ended", func() bool {
			s.mu.Lock()
			for _, c := range s.conns {
				if heard := c.slot.heard.Load(); heard != 0 { // as if goneAfter had passed
					c.slot.heard.CompareAndSwap(heard, monotonic()-int64(goneAfter))
				}
			}
			s.mu.Unlock()
			return refusalsOf(s, causeClientStalled) > 0
		})
		expect(t, silent, lineUploadStalled)
		mustSend(t, idle, set)
		expect(t, idle, lineStored)
		testwait.Until(t, "the spool is closed", func() bool { return spoolClosed(s) })
	}
}
