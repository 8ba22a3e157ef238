package memcache

// maxLateRefusal is the largest value that is read before its refusal is sent. memcached replies after the value, and
// proxies drop the connection that their clients share if a reply comes earlier. A larger value is refused at once.
const maxLateRefusal = 128 << 20

// refuseBlock refuses a request, and discards its next length bytes. The refusal is counted now and sent after them.
func (c *conn) refuseBlock(length uint64, line string, noreply bool) {
	if k, ok := causeOf(line, noreply); ok {
		c.refused(k, line, noreply)
	}
	if noreply {
		line = ""
	}
	c.replyAfter(length, line)
}

// replyAfter discards the next length bytes, and then sends a fixed reply.
func (c *conn) replyAfter(length uint64, line string) {
	if c.swallow = length; line == "" || length == 0 || length > maxLateRefusal+uint64(len("\r\n")) {
		c.reply(line)
	} else {
		c.lateReply = line
	}
}

// discard consumes what has arrived of a refused request, and replies once that is complete. A data block that does not
// end where its length says ends the connection, as in refuseUnframed.
func (c *conn) discard() {
	const end = "\r\n"
	n := min(c.swallow, uint64(c.w-c.r))
	framed := true
	if c.protocol == protocolText {
		for i := max(c.swallow, 2) - 2; i < n; i++ {
			framed = framed && c.in[c.r+int(i)] == end[2-(c.swallow-i)]
		}
	}
	c.r += int(n)
	if c.swallow -= n; c.swallow > 0 && framed {
		return
	}
	if c.lateReply != "" {
		c.reply(c.lateReply)
		c.lateReply = ""
	}
	if !framed {
		c.phase.on(eventClose)
	}
}
