package memcache

const lineSpoolFailed = "SERVER_ERROR unavailable (not applied): the node cannot read its disk; use another node\r\n"

// divert empties a full read buffer that cannot grow, by moving its incomplete request to the spool or, for a
// retrieval, to a longGet. The rest of the request is read through the base buffer. It reports false if the request
// has to wait for a buffer instead.
func (c *conn) divert() bool {
	s := c.server
	switch {
	case !s.spool.enabled() || c.need > s.buffers.max:
		return false
	case c.need == 0: // only the line of a retrieval fills a buffer without announcing its length
		c.long, c.scanned = c.newLongGet(), 0
		c.readLongGet()
		c.shrink()
		if len(c.entries) > 0 && c.execute() { // the line was refused
			c.flush() // a failure is reported again by the next write
		}
		return true
	case !s.spool.append(&c.upload, c.in):
		return false
	}
	c.need -= len(c.in)
	c.r = c.w
	c.shrink()
	return true
}

// shrink gives up the grown buffer, if any. What is pending must fit into the base buffer.
func (c *conn) shrink() {
	c.server.buffers.move(c.work, c.base[:])
	c.slot.exchange(nil)
}

func (c *conn) spooling() bool { return len(c.upload.blocks) > 0 }

// unspool waits for a buffer that holds the spooled bytes, the pending ones and extra more, and joins them there. If it
// reports false, the connection has been told why it ends.
func (c *conn) unspool(extra int, complete bool) bool {
	s, front := c.server, c.upload.len()
	class := s.large.above(front + c.w - c.r + extra - 1)
	if !c.awaitSlot(class, complete) {
		return false
	}
	in := s.buffers.take(class.size)
	err := s.spool.read(&c.upload, 0, in[:front])
	s.spool.truncate(&c.upload, 0)
	c.in, c.r, c.w = in, 0, front+copy(in[front:], c.in[c.r:c.w])
	c.need += front
	if err != nil {
		c.closeWith(causeOverloaded, lineSpoolFailed)
	}
	return err == nil
}

// answerSpooled is answer for a request whose beginning is in the spool. Once it is complete it takes a buffer, which
// may be a reserved one. That buffer holds no other request and is returned before the reply is written, so the time
// for which it is held does not depend on the client.
func (c *conn) answerSpooled(n int) bool {
	if c.w-c.r+n < c.need {
		return c.answer(n)
	}
	c.w += n
	c.counts[bytesRead] += uint64(n)
	if !c.unspool(0, true) {
		return false
	}
	c.slot.deferReply = true
	ok := c.answer(0)
	c.slot.deferReply = false
	if c.r == c.w {
		c.shrink()
	}
	return c.flush() && ok
}
