package memcache

import (
	"errors"
	"net"
	"sync/atomic"
	"syscall"

	"kai/node/internal/contract/caller"
	"kai/node/internal/contract/session"
	"kai/node/internal/security/users"
	"kai/node/rawio"
	"kai/node/record"
)

// conn is one client connection, served by one goroutine. Its fields are that goroutine's alone,
// except nc, whose deadlines and Close may come from others.
type conn struct {
	server  *Server
	owner   *listening
	nc      net.Conn
	client  net.Addr      // see Options.Client; may be nil
	source  *rawio.Source // nil when nc has no file descriptor (net.Pipe)
	try     *rawio.Writer // like source
	tls     *tlsLayer     // nil for plaintext; nc stays the bare socket
	trust   trust
	session session.Session
	totals  *shard
	counts  [numBatched]uint64 // since the last add to totals
	vec     [2][]byte          // for writev
	bufs    net.Buffers        // vec, as writev consumes it

	*work // nil while idle

	access     *access        // nil without Options.Security
	restricted *users.User    // nil if the client may do everything
	account    *users.Account // nil until a login
	stranger   bool           // the client may only authenticate

	// need is the length that the request at in[r] is known to have; 0 when not known.
	need int
	// scanned counts the bytes behind in[r] that are known to hold no newline.
	scanned int
	// swallow counts the bytes that are still to be thrown away, before the next request.
	swallow uint64
	// lateReply is the refusal that follows those bytes.
	lateReply string

	get  getState
	long *longGet // nil unless a line longer than maxLine is being read or answered
	// from is where in out the reply to a retrieval begins; below 0: some of it has been written.
	from int
	// expect estimates the bytes of a value that a get will return: see getLimit.
	expect int
	gets   int // keys that the batch looks up
	held   int // about the bytes that the Store keeps until the next Execute
	// started: the first byte has been looked at. closing: answer, then close.
	started, closing bool
	binary           bool          // the first byte was that of a binary request
	request          binaryRequest // the binary request that is being parsed
	followsUp        bool          // the client has sent a command that may need followUp
	inOrder          bool          // the group that is being executed is an ordered one
	noreply          bool          // that group has a noreply command
	usesNoreply      bool          // the client has sent a noreply operation
	retriesSpent     bool          // see retryNoreply
	storeStarted     bool          // see Options.AwaitStart
	wait             waitFlags     // see awaitStore
	quorumReads      bool          // see bulk
	blockPending     bool          // see expectBlock
	noreplyOnly      bool          // see awaitDelivery
	aborted          bool          // see abort
	halfClosed       bool          // see endReplies
	resets           bool          // see awaitDelivery
	writeErr         error         // of the first write that failed; nothing is written after it
	// late: nobody waits for answers any more, and nothing more is to be asked of the Store; set by drain.
	late atomic.Bool
	// stalled means that a request missed its deadline; see newLongGet and endSilentUpload.
	stalled atomic.Bool
	hold    hold
	caller  caller.Caller
	early   earlyInput
	backlog *backlog // nil except after a wait for the Store
	profile profile  // guarded by Server.mu
}

func newConn(s *Server, nc net.Conn) *conn {
	return &conn{
		server: s, nc: nc, expect: expectAtFirst, totals: &s.totals[0],
		source: rawio.NewSource(nc), try: rawio.NewWriter(nc), storeStarted: s.opt.AwaitStart == nil,
	}
}

// answer takes the n bytes that were read behind in[w], and answers all that is complete. It reports
// false when the connection ends.
func (c *conn) answer(n int) bool {
	c.w += n
	c.counts[bytesRead] += uint64(n)
	c.caller.Reads++
	c.wait &^= readWasHeld
	for !c.late.Load() && c.parse() {
		if !c.execute() {
			return false
		}
	}
	if c.late.Load() {
		c.closeWith(causeShuttingDown, lineShuttingDown)
		return false
	}
	if !c.flush() || c.closing {
		return false
	}
	c.releaseValues()
	return true
}

// keptEach is about what the Store keeps of an operation beside its value.
const keptEach = 1 << 10

// releaseValues frees the session's last results if they are large, so that an idle client does not pin them.
func (c *conn) releaseValues() {
	if c.held >= direct && c.session != nil { // there is none if every command was refused
		c.session.Release()
	}
	c.held = 0
}

// flush writes the reply buffer. It reports false when the client is gone.
func (c *conn) flush() bool {
	if len(c.out) == 0 || c.hold.deferReply {
		c.addCounts()
		return true
	}
	ok := c.write(c.out)
	c.from -= len(c.out)
	c.out = c.out[:0]
	return ok
}

func (c *conn) write(b []byte) bool {
	n, err := 0, c.writeErr
	switch {
	case err != nil:
	case c.tls != nil:
		n, err = c.tls.send(b, nil)
	default:
		n, err = c.writeSocket(b)
	}
	c.counts[bytesWritten] += uint64(n)
	c.addCounts()
	return err == nil || c.survives(err)
}

func (c *conn) writeSocket(b []byte) (n int, err error) {
	if c.try != nil {
		n, err = c.try.TryWrite(b)
	}
	if err == nil && n < len(b) {
		var more int
		c.hold.awaitClient()
		more, err = c.nc.Write(b[n:])
		c.hold.resume()
		n += more
	}
	return n, err
}

// writeWith writes the reply buffer and v behind it, without copying v.
func (c *conn) writeWith(v []byte) bool {
	c.vec = [2][]byte{c.out, v}
	c.bufs = c.vec[:]
	n, err := int64(0), c.writeErr
	switch {
	case err != nil:
	case c.tls != nil:
		var sent int
		sent, err = c.tls.send(c.out, v)
		n = int64(sent)
	default:
		c.hold.awaitClient()
		n, err = c.bufs.WriteTo(c.nc)
		c.hold.resume()
	}
	c.vec, c.bufs = [2][]byte{}, nil
	c.from -= len(c.out)
	c.out = c.out[:0]
	c.counts[bytesWritten] += uint64(n)
	return err == nil || c.survives(err)
}

// survives records a failed write and reports whether the connection continues without replies. It does if a client
// that uses noreply has closed its socket: that client considers everything it sent to be done.
func (c *conn) survives(err error) bool {
	if c.writeErr == nil {
		c.writeErr = err
		c.countStall(err)
	}
	return c.usesNoreply && (errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET))
}

func (c *conn) close() {
	if c.long != nil {
		c.releaseLongGet()
	}
	c.releaseBacklog()
	c.server.order.leave(c)
	c.addCounts()
	c.chargeTo(nil, 0) // before the client can see the end and connect again
	c.hangUp()
	if c.access != nil {
		c.unwatch()
	}
	c.nc.Close()
	if c.session != nil {
		c.session.Close()
	}
	if c.work != nil {
		c.putWork()
	}
}

// op appends an operation to the batch and its place in the order of replies. Every operation of every protocol
// enters here, so this is where one is permitted or refused.
func (c *conn) op(op record.Op, e entry) {
	if c.restricted != nil && !c.permit(&op, &e) || c.account != nil && !c.withinLimits(&op, &e) {
		return
	}
	if !c.storeStarted {
		c.awaitStore() // the cluster version is unknown until then
	}
	if needsUpgrade(&op) && !c.server.opt.Upgraded() {
		c.say(lineNotUpgraded, false)
		return
	}
	c.usesNoreply = c.usesNoreply || e.noreply
	c.ops = append(c.ops, op)
	c.entries = append(c.entries, e)
}

// needsUpgrade reports whether older nodes could not execute op. A read that only asks for the expiry is decided on
// this node.
func needsUpgrade(op *record.Op) bool {
	return op.Extended() && (op.Kind != record.Get || op.Mode != record.Describe)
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
	if c.binary {
		c.entries = append(c.entries, c.binaryEntry(line))
	} else {
		c.entries = append(c.entries, entry{text: line})
	}
}
