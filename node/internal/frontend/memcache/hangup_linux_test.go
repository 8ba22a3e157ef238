package memcache

import (
	"crypto/tls"
	"errors"
	"io"
	"maps"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/node/internal/base/rawio"
	"kai/node/internal/test/mutant"
	"kai/node/internal/test/testwait"
)

const noreplySet = "set k 0 0 1 noreply\r\n1\r\n"

var errSendSucceeds = errors.New("a send succeeds after the connection has ended")

// sendAfterEnd waits until the end of the connection has reached the client, and then sends a write.
func sendAfterEnd(nc net.Conn) error {
	_, _ = io.Copy(io.Discard, nc)
	if _, err := io.WriteString(nc, noreplySet); err == nil {
		return errSendSucceeds
	}
	return nil
}

func sendAfterAStop(t *testing.T) error {
	addr, stop, done := serving(t, permissive(newModel()))
	nc := dial(t, addr)
	sendText(t, nc, "get k\r\n")
	expect(t, nc, lineEnd)
	stop()
	if err := <-done; err != nil {
		return err
	}
	return sendAfterEnd(nc)
}

func TestSendFailsAfterAStop(t *testing.T) {
	if err := sendAfterAStop(t); err != nil {
		t.Error(err)
	}
}

// The end of a process closes its sockets without any preparation.
func TestSendFailsAfterACrash(t *testing.T) {
	s, addr := start(t, permissive(newModel()))
	nc := dial(t, addr)
	sendText(t, nc, "get k\r\n")
	expect(t, nc, lineEnd)
	s.mu.Lock()
	open := slices.Collect(maps.Values(s.conns))
	s.mu.Unlock()
	if err := errors.Join(open[0].socket.nc.Close(), sendAfterEnd(nc)); err != nil {
		t.Error(err)
	}
}

// A pooled connection that the server has ended must not take a later write either.
func TestSendFailsAfterAFatalError(t *testing.T) {
	const closed = 7 // TCP_CLOSE
	_, addr := start(t, permissive(newModel()))
	nc := dial(t, addr)
	sendText(t, nc, strings.Repeat("x", 2*maxShortLine))
	testwait.Until(t, "the connection is reset", func() bool { return tcpInfo(rawConnOf(nc)).State == closed })
	expect(t, nc, lineTooLong)
	if err := sendAfterEnd(nc); err != nil {
		t.Error(err)
	}
}

// readAfterAStop leaves a reply in the server's send buffer until the server has stopped.
func readAfterAStop(t *testing.T) error {
	value := strings.Repeat("v", 200_000)
	addr, stop, done := serving(t, permissive(newModel()))
	nc := dial(t, addr)
	if err := nc.SetReadBuffer(32 << 10); err != nil {
		return err
	}
	sendText(t, nc, setLine("k", value)+"get k\r\n")
	expect(t, nc, "STORED\r\nVALUE k 0 200000\r\n")
	stop()
	if err := <-done; err != nil {
		return err
	}
	if rest, _ := io.ReadAll(nc); string(rest) != value+"\r\n"+lineEnd {
		return errors.New("the reply is cut short")
	}
	return nil
}

func TestAStopDeliversTheLastReply(t *testing.T) {
	if err := readAfterAStop(t); err != nil {
		t.Error(err)
	}
}

func socketPair(t *testing.T) (client net.Conn, server *net.TCPConn) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = ln.Close() }()
	rawio.StampInput(ln)
	client = dial(t, ln.Addr().String())
	accepted, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	return client, accepted.(*net.TCPConn)
}

// sendBeforeTheReset has input arrive at an idle connection of a stopping server, and returns the stored keys.
func sendBeforeTheReset(t *testing.T, input string) (c *conn, keys []string) {
	t.Helper()
	nc, accepted := socketPair(t)
	sendText(t, nc, input)
	m := newModel()
	c = newConn(NewServer(permissive(m)), accepted)
	c.owner = &listening{server: c.server, ctx: t.Context()}
	defer c.close()
	testwait.Until(t, "the input has arrived", func() bool { return tcpInfo(rawConnOf(accepted)).Bytes_received > 0 })
	c.awaitDelivery()
	return c, slices.Sorted(maps.Keys(m.records))
}

func TestNoreplyWriteBeforeTheResetIsApplied(t *testing.T) {
	if _, keys := sendBeforeTheReset(t, noreplySet); !slices.Equal(keys, []string{"k"}) {
		t.Errorf("stored %q, want k", keys)
	}
	c, keys := sendBeforeTheReset(t, noreplySet+"add later 0 0 1\r\n1\r\n")
	if !slices.Equal(keys, []string{"k"}) || c.phase.state != stateAborted {
		t.Errorf("stored %q in state %d; want k, and the end at the command that has a reply", keys, c.phase.state)
	}
}

// The parser closes the connection before the batch runs, which must not lift the stop's restriction.
func TestAFatalRequestBeforeTheResetAdmitsNoOtherWrite(t *testing.T) {
	_, keys := sendBeforeTheReset(t, noreplySet+"add later 0 0 1\r\n1\r\nPOST / HTTP/1.1\r\n")
	if !slices.Equal(keys, []string{"k"}) {
		t.Errorf("stored %q, want k", keys)
	}
}

// A client may send a noreply write between the orderly close and the reset, because it has not looked at its socket.
func TestNoreplyWriteAfterTheCloseIsApplied(t *testing.T) {
	for _, secure := range []bool{false, true} {
		if err := writeAfterTheClose(t, secure); err != nil {
			t.Errorf("TLS %t: %v", secure, err)
		}
	}
}

// pausingConn stops after its CloseWrite until resume is closed, so that a test can send before the reset.
type pausingConn struct {
	*net.TCPConn
	resume chan struct{}
}

func (c pausingConn) CloseWrite() error {
	defer func() { <-c.resume }()
	return c.TCPConn.CloseWrite()
}

func writeAfterTheClose(t *testing.T, secure bool) error {
	m := newModel()
	o := permissive(m)
	var config *tls.Config
	if secure {
		config = withTLS(t, &o)
	}
	nc, accepted := socketPair(t)
	c, resume, done := newConn(NewServer(o), accepted), make(chan struct{}), make(chan struct{})
	c.owner = &listening{server: c.server, ctx: t.Context()}
	c.socket.nc = pausingConn{accepted, resume}
	c.socket.resetOnClose(true)
	if secure {
		nc = tls.Client(nc, config)
		c.watch(t.Context())
	}
	go func() {
		defer close(done)
		c.serve()
	}()
	sendText(t, nc, "get k\r\n")
	expect(t, nc, lineEnd)
	c.socket.readFor(-time.Second) // as a stop does
	_, err := io.ReadAll(nc)
	sendText(t, nc, noreplySet)
	close(resume)
	<-done
	if m.records["k"] == nil {
		return errors.New("the write is lost")
	}
	return errors.Join(err, sendAfterEnd(nc))
}

// endOfANoreplyClient requires a reset without an orderly close, which a proxy could pass on alone.
func endOfANoreplyClient(t *testing.T) error {
	addr, stop, done := serving(t, permissive(newModel()))
	nc := dial(t, addr)
	sendText(t, nc, noreplySet+"version\r\n")
	expect(t, nc, versionLine)
	stop()
	if _, err := io.ReadAll(nc); err == nil {
		return errors.Join(<-done, errors.New("the close is orderly"))
	}
	return <-done
}

func TestAStopOnlyResetsANoreplyClient(t *testing.T) {
	if err := endOfANoreplyClient(t); err != nil {
		t.Error(err)
	}
}

func TestMutantsOfTheHangUp(t *testing.T) {
	t.Run("Reset", func(t *testing.T) {
		mutant.Catch(t, errSendSucceeds.Error(), func() error { return sendAfterAStop(t) }, "memcache.Reset")
	})
	t.Run("AfterClose", func(t *testing.T) {
		mutant.Catch(t, "is lost", func() error { return writeAfterTheClose(t, false) }, "memcache.AfterClose")
	})
	t.Run("NoreplyClose", func(t *testing.T) {
		mutant.Catch(t, "is orderly", func() error { return endOfANoreplyClient(t) }, "memcache.NoreplyClose")
	})
	t.Run("Delivered", func(t *testing.T) {
		mutant.Catch(t, "cut short", func() error { return readAfterAStop(t) }, "memcache.Delivered")
	})
}
