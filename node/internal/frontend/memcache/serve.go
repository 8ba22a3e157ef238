package memcache

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cenkalti/backoff/v7"

	"kai/node/internal/base/rawio"
)

// tooMany is what memcached answers beyond its connection limit (maxconns_fast, its default).
const tooMany = "ERROR Too many open connections\r\n"

// goneAfter is how long a client may give no sign of life, or take nothing of its replies, until it no longer counts to MaxConnections: as long as Go's keep-alive waits
// for one that is idle, which says nothing while replies are under way.
const goneAfter = 150 * time.Second

const (
	acceptBackoffMin = 5 * time.Millisecond
	acceptBackoffMax = time.Second
)

// Serve accepts connections on ln until ctx ends. It then accepts those that are queued (on Linux), closes ln, lets
// every connection answer the requests that have arrived, and closes it. It returns when all connections are gone:
// after at most DrainTimeout, any Overtime and the Store's request timeout. It returns nil then, or the error that made
// accepting impossible. Serve may be called once for each of several listeners.
func (s *Server) Serve(ctx context.Context, ln net.Listener) error {
	l := &listening{server: s, ctx: ctx, began: time.Now()}
	rawio.StampInput(ln)
	l.shedder.log, l.shedder.queue = s.opt.Logger, newListenQueue(ln)
	_, isUnix := ln.Addr().(*net.UnixAddr)
	l.caughtUp = isUnix && l.shedder.queued() == 0
	closed := make(chan time.Time, 1)
	closeListener := func(limit time.Time) {
		l.shedder.release()
		ln.Close()
		closed <- limit
	}
	accepting, stopAccepting := context.WithCancel(ctx)
	defer stopAccepting()
	defer context.AfterFunc(s.refusing, stopAccepting)()
	stop := context.AfterFunc(accepting, func() {
		limit := time.Now().Add(s.opt.DrainTimeout)
		l.awaitNewcomers(limit, l.shedder.stopAdmitting)
		closeListener(limit)
	})
	sweeping, stopSweep := context.WithCancel(ctx)
	defer stopSweep()
	l.wg.Go(func() { l.sweep(sweeping) })
	if _, inKernel := ln.(syscall.Conn); inKernel {
		l.wg.Go(func() { l.pauses.watch(sweeping) })
	}
	l.wg.Go(func() { s.spool.keepTrimmed(sweeping) })
	err := l.accept(accepting, ln)
	closedEarly := err == nil && ctx.Err() == nil // by OnlyNoreply; the open connections are still served
	if closedEarly {
		<-ctx.Done()
	}
	stopSweep()
	if stop() {
		closeListener(time.Now().Add(s.opt.DrainTimeout))
	}
	limit := <-closed // the port is free when Serve returns
	if closedEarly {
		limit = time.Now().Add(s.opt.DrainTimeout)
	}
	l.awaitNewcomers(limit, l.opening)
	l.drain(limit)
	s.spool.trim()
	return err
}

// listening is one run of Serve.
type listening struct {
	server   *Server
	ctx      context.Context //nolint:containedctx // Serve's
	wg       sync.WaitGroup
	began    time.Time
	caughtUp bool // see noteQueued
	lag      lag
	pauses   pauses
	shedder  shedder
	left     struct{ connections, commands, bytes atomic.Int64 } // see countLeft
}

// accept hands connections to their goroutines. Errors such as EMFILE pass when connections close,
// so it waits and goes on; only a closed listener ends it.
func (l *listening) accept(ctx context.Context, ln net.Listener) error {
	retry := backoff.ExponentialBackOff{InitialInterval: acceptBackoffMin, MaxInterval: acceptBackoffMax, Multiplier: 2}
	for {
		nc, err := ln.Accept()
		switch {
		case err == nil:
			retry.Reset()
			l.start(nc)
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, net.ErrClosed):
			return fmt.Errorf("memcache: accept: %w", err)
		default:
			wait := retry.NextBackOff()
			l.server.opt.Logger.Error("cannot accept a client connection, retrying; check the open file limit",
				"error", err, "wait", wait)
			select {
			case <-ctx.Done():
				return nil
			case <-time.After(wait):
			}
		}
	}
}

// awaitNewcomers waits until count, a number of connections that a stop would discard unread, is 0. Their clients may
// have sent noreply writes and left. The second half of the DrainTimeout that ends at limit is left for the replies.
func (l *listening) awaitNewcomers(limit time.Time, count func() int) {
	for n := count(); n > 0; n = count() {
		if time.Until(limit) <= l.server.opt.DrainTimeout/2 {
			l.server.opt.Logger.Warn("the node stops before it has read from all new client connections; "+
				"their noreply writes may be lost", "connections", n)
			return
		}
		time.Sleep(queueTick)
	}
}

// opening counts the connections that have input and are not opened yet. An interrupted read would end them.
func (l *listening) opening() (n int) {
	l.each(func(c *conn) {
		if !c.phase.opened.Load() && c.socket.unread() > 0 {
			n++
		}
	})
	return n
}

// start serves nc in its own goroutine, or turns it away.
func (l *listening) start(nc net.Conn) {
	s := l.server
	c := newConn(s, nc)
	c.startup.number = s.order.accepted.Add(1)
	c.socket.removeFilter()
	l.noteQueued(c)
	c.input.idleSince = monotonic()
	l.shedder.addCredit(c.input.idleSince, -1)
	s.mu.Lock()
	refused := !s.makeRoom()
	if !refused {
		c.owner = l
		c.totals = &s.totals[s.serial%len(s.totals)]
		s.serial++
		c.profile = profile{id: s.serial, opened: monotonic()}
		s.conns[c.profile.id] = c
		c.setOpen(openBytes)
		if s.guard != nil {
			c.watch(l.ctx)
		}
	}
	s.mu.Unlock()
	if refused {
		s.totals[0].n[rejectedConnections].Add(1)
		c.refused(causeTooManyConnections, tooMany, false)
		// A fresh socket has room for one line; the deadline is for the one that has not. A TLS client gets it in
		// plaintext too: a handshake must not run in the accept loop.
		c.socket.resetOnClose(s.opt.CloseOnError)
		if !s.opt.CloseOnError {
			c.socket.writeUntil(time.Now().Add(time.Second))
			nc.Write([]byte(tooMany))
		}
		nc.Close()
		return
	}
	c.totals.n[totalConnections].Add(1)
	rawio.GiveUpAfter(nc, goneAfter)
	c.socket.resetOnClose(true)
	l.wg.Go(func() {
		defer s.forget(c)
		c.serve()
	})
}

func (s *Server) forget(c *conn) {
	s.mu.Lock()
	delete(s.conns, c.profile.id)
	s.mu.Unlock()
	c.releaseMemory()
}

// each calls f for every connection of l.
func (l *listening) each(f func(*conn)) {
	l.server.mu.Lock()
	defer l.server.mu.Unlock()
	for _, c := range l.server.conns {
		if c.owner == l {
			f(c)
		}
	}
}

// drain ends l's connections. A read deadline in the past wakes the idle ones and stops the busy
// ones after the requests they have read; the write deadline is for clients that do not read, late for
// those that have sent more than the Store answers by then.
func (l *listening) drain(limit time.Time) {
	l.each(func(c *conn) {
		c.socket.writeUntil(limit)
		c.socket.interruptRead()
	})
	opt := &l.server.opt
	overtime := func() bool { return opt.Overtime != nil && opt.Overtime() }
	if overtime() {
		l.server.MarkInput() // a stream that began after the last mark is cut off too
	}
	late := time.AfterFunc(time.Until(limit), func() {
		for overtime() && l.server.MarkInput()() {
			time.Sleep(deliveryPoll)
		}
		l.each(func(c *conn) { c.phase.late.Store(true) })
	})
	defer late.Stop()
	l.wg.Wait()
	if n := l.left.connections.Load(); n > 0 {
		opt.Logger.Warn("the node stops before it has carried out all client input; noreply writes in it are lost",
			"connections", n, "commands", l.left.commands.Load(), "further_bytes", l.left.bytes.Load(),
			"fix", "repeat the load, and end it with a command that has a reply")
	}
}
