package memcache

import (
	"errors"
	"net"
	"syscall"

	"kai/node/internal/base/caller"
	"kai/node/internal/frontend/users"
	"kai/node/internal/replication/session"
	"kai/node/record"
)

// conn is one client connection, served by one goroutine. Its fields belong to that goroutine unless their comments or
// types say otherwise.
type conn struct {
	server  *Server
	owner   *listening
	socket  socket
	phase   phase    // which commands it still accepts, and how it ends
	client  net.Addr // see Options.Client; may be nil
	profile profile  // for stats conns; guarded by Server.mu

	// The request that is being read and answered.
	*work           // its buffers: the input (in), the parsed batch (entries, ops) and the replies (out); nil while idle
	parser          // the protocol, and what the next command still needs
	long   *longGet // nil unless a line longer than maxLine is being read or answered
	group  groupMode
	// from is where in out the reply to a retrieval begins. It is negative once some of that has been written.
	from int
	// expect estimates the bytes of a value that a get will return: see getLimit.
	expect int
	gets   int // keys that the batch looks up
	held   int // about the bytes that the Store keeps until the next Execute

	// The connection's side of the Store.
	session session.Session
	caller  caller.Caller
	uses    features

	// Who the client is.
	access     *access        // nil without Options.Security
	restricted *users.User    // nil if the client may do everything
	account    *users.Account // nil until a login

	// What it costs.
	footprint footprint  // its charge against the budget of all connections
	slot      bufferSlot // its large read buffer, and how long it has waited for the client

	// Whether its commands are late, and whether the client still waits for them.
	input      inputTime    // when they arrived
	imposed    imposedWaits // the waits that this server has made them endure
	closeCheck closeCheck   // when to look for a close that a read may have missed
	timeouts   timeoutWatch // whether the client has given up, which is a sign of overload

	startup  startupWait // its place among the connections that wait for a starting Store
	stopWait stopWait    // how far a stopping node has carried out its input

	totals *shard
	counts [numBatched]uint64 // since the last add to totals
}

// features records what the client has used so far, which changes how its later commands are treated.
type features struct {
	noreply     bool // a noreply operation: the client may close without reading, and still expects it to be applied
	followUp    bool // a command that may need a second operation; see followup.go
	quorumReads bool // every read must ask a quorum, as after kai_bulk
	// failedMultiGet: a key of the current binary multi-get has failed, and libmemcached drops the replies behind it.
	failedMultiGet bool
}

func newConn(s *Server, nc net.Conn) *conn {
	c := &conn{server: s, expect: expectAtFirst, totals: &s.totals[0]}
	c.phase.state = stateServing
	c.socket = newSocket(nc, &c.slot)
	c.startup.storeStarted = s.opt.AwaitStart == nil
	return c
}

// keptEach is about what the Store keeps of an operation beside its value.
const keptEach = 1 << 10

// releaseValues frees the session's last results if they are large, so that an idle client does not pin them.
func (c *conn) releaseValues() {
	// A value of direct bytes or more is sent without a copy. With many connections, even small ones add up.
	large := c.held >= direct || c.held > 0 && c.server.memory.crowded()
	if large && c.session != nil { // there is none if every command was refused
		c.session.Release()
	}
	c.held = 0
}

// flush writes the reply buffer. It reports false when the client is gone.
func (c *conn) flush() bool {
	if len(c.out) == 0 || c.slot.deferReply { // a write could block while others wait for the read buffer
		c.addCounts()
		return true
	}
	ok := c.write(c.out)
	c.from -= len(c.out)
	c.out = c.out[:0]
	return ok
}

// write sends b, and adds the connection's counts to the server's.
func (c *conn) write(b []byte) bool {
	c.reportReply()
	c.beforeWrite(len(b))
	n, err := c.socket.send(b, nil)
	c.afterWrite(n)
	c.counts[bytesWritten] += uint64(n)
	c.addCounts()
	return err == nil || c.survives(err)
}

// writeWith sends the reply buffer and v behind it, without copying v. The rest of the reply follows, so it leaves the
// counts to the next flush.
func (c *conn) writeWith(v []byte) bool {
	c.reportReply()
	c.beforeWrite(len(c.out) + len(v))
	n, err := c.socket.send(c.out, v)
	c.afterWrite(n)
	c.from -= len(c.out)
	c.out = c.out[:0]
	c.counts[bytesWritten] += uint64(n)
	return err == nil || c.survives(err)
}

// survives records a failed write and reports whether the connection continues without replies. It does if the client
// has closed its socket, because the writes that it has sent are still carried out.
func (c *conn) survives(err error) bool {
	if c.socket.writeErr == nil {
		c.socket.writeErr = err
		c.countStall(err)
	}
	return errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET)
}

func (c *conn) close() {
	c.countLeft()
	if c.footprint.dropped.Load() {
		c.refused(causeOverloaded, "a connection was reset, because its unread input did not fit in memory", false)
	}
	if c.long != nil {
		c.releaseLongGet()
	}
	c.socket.releaseBacklog()
	c.server.order.leave(c)
	c.addCounts()
	c.chargeTo(nil, 0) // before the client can see the end and connect again
	c.reportEnd()
	c.hangUp()
	if c.access != nil {
		c.unwatch()
	}
	c.socket.nc.Close()
	if c.session != nil {
		c.session.Close()
	}
	if c.work != nil {
		c.putWork()
	}
	c.noteIdle()
}

// op appends an operation to the batch and its place in the order of replies. Every operation of every protocol
// enters here, so this is where one is permitted or refused.
func (c *conn) op(op record.Op, e entry) {
	if c.restricted != nil && !c.permit(&op, &e) {
		return
	}
	if c.maxExpiry() != 0 && !c.limitExpiry(&op, &e) || c.account != nil && !c.withinLimits(&op, &e) {
		c.noteRefusedRead(&op, &e)
		return
	}
	if !c.startup.storeStarted {
		c.awaitStore()
	}
	// After a failed read of its key, a set runs as an add, so that it cannot replace the value; see failed_read.go.
	if op.Kind == record.Set && !e.noreply && c.mayOnlyCreate(op.Key) {
		op.Kind, e.onlyCreates = record.Add, true
	}
	c.uses.noreply = c.uses.noreply || e.noreply
	c.ops = append(c.ops, op)
	c.entries = append(c.entries, e)
}

// say appends a fixed reply line to the batch, and counts it if it is a refusal. With noreply the entry is empty: it
// still separates the commands around it.
func (c *conn) say(line string, noreply bool) {
	if k, ok := causeOf(line, noreply); ok {
		c.refused(k, line, noreply)
	}
	if noreply {
		line = ""
	}
	c.reply(line)
}

// reply appends a fixed reply line to the batch, in the connection's protocol.
func (c *conn) reply(line string) {
	if c.protocol == protocolBinary {
		c.entries = append(c.entries, c.binaryEntry(line))
	} else {
		c.entries = append(c.entries, entry{text: line})
	}
}
