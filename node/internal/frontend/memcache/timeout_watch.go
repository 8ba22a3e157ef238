package memcache

import "time"

// This file tells the shedder which clients give up. Such a client sends a request, waits, and closes before the reply.
// One that closes on purpose does so directly behind its last command, or has asked for no reply.

// minPatience is below the timeouts of common client libraries, and above the time that a script takes to exit.
const minPatience = 40 * time.Millisecond

// timeoutWatch tells the shedder whether a client has given up before its reply.
type timeoutWatch struct {
	asked  bool // input whose wait was measured has yet to get a reply
	gaveUp bool
}

// reportWait takes the time for which the input that was just read has waited.
func (c *conn) reportWait(now int64, wait time.Duration) {
	c.owner.shedder.noteRead(now, wait)
	c.timeouts.asked = true
}

// reportReply precedes a write. Only the first reply to some input is judged, because the client's acknowledgement of
// it would hide the time of a close.
func (c *conn) reportReply() {
	p := &c.timeouts
	if !p.asked || p.gaveUp {
		return
	}
	now := monotonic()
	p.gaveUp = now-c.input.at >= int64(minPatience) && c.closedAfterWaiting()
	p.asked = false
	if p.gaveUp {
		c.owner.shedder.noteWaste(now)
	} else {
		c.owner.shedder.noteReply(now)
	}
}

// closedAfterWaiting reports whether the client has waited for the reply that is ready, and has then closed.
func (c *conn) closedAfterWaiting() bool {
	if c.phase.ending() || !c.socket.peerClosed() {
		return false
	}
	// A reset has no time, and TLS sends data with its close. But nobody asks for a value without waiting for it.
	untimed := c.socket.tls != nil || c.socket.broken()
	return untimed && c.counts[cmdGet] > 0 || c.socket.silenceBeforeClose() >= minPatience
}

// reportEnd returns the credit of a connection that has been of use to its client.
func (c *conn) reportEnd() {
	if c.owner != nil && c.session != nil && !c.timeouts.gaveUp {
		c.owner.shedder.addCredit(monotonic(), 1)
	}
}

// worthHandshake reports whether a TLS client is still there. Handshakes are reported too, because under overload no
// connection may get as far as a command.
func (c *conn) worthHandshake() bool {
	s, now := &c.owner.shedder, monotonic()
	age := c.socket.inputAge()
	s.noteRead(now, age)
	if age < minPatience || !c.socket.peerClosed() {
		return true
	}
	s.noteWaste(now)
	return false
}
