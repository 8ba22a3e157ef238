package memcache

import (
	"bytes"
	"math"
	"time"
)

// other answers the commands that are no operations on a key.
func (c *conn) other(verb []byte, words [][]byte) {
	switch string(verb) {
	case "version":
		c.say("VERSION "+c.server.opt.Version+"\r\n", false)
	case "verbosity":
		c.verbosity(words)
	case "stats":
		c.stats(words)
	case "flush_all":
		c.flushAll(words)
	case "lru_crawler":
		c.crawler(words)
	case "kai_audit":
		c.audit(words)
	case "kai_bulk":
		c.bulk(words)
	case "config":
		c.config(words)
	case "quit":
		c.phase.on(eventClose)
	case "shutdown":
		c.unsupported("ERROR: shutdown not enabled\r\n")
	case "", "\r":
		c.say(lineError, false)
	default:
		if isHTTP(verb, words) {
			c.refused(causeWrongProtocol, "HTTP request", false)
			c.phase.on(eventClose)
			return
		}
		c.unsupported(lineError)
	}
}

// isHTTP recognises a browser that was tricked into talking to this port: memcached ends such a
// connection before the request's body is read as commands (process_command_ascii).
func isHTTP(verb []byte, words [][]byte) bool {
	if len(verb) < 2 || len(words) == 0 || bytes.IndexByte([]byte("gsacidt"), verb[0]) >= 0 ||
		verb[0] == 'm' && len(verb) == 2 {
		return false
	}
	return bytes.HasPrefix(words[len(words)-1], []byte("HTTP/"))
}

// verbosity is accepted and changes nothing: the log level is the operator's.
func (c *conn) verbosity(words [][]byte) {
	if len(words) != 1 && len(words) != 2 {
		c.say(lineError, false)
		return
	}
	line := lineOK
	if _, ok := parseUint(words[0], math.MaxUint32); !ok {
		line = lineBadFormat
	}
	c.say(line, noreply(words))
}

// flushAll is flush_all [<exptime>] [noreply]. A delay that is not positive means now.
func (c *conn) flushAll(words [][]byte) {
	quiet := noreply(words)
	if len(words) > 2 {
		c.say(lineError, false)
		return
	}
	c.counts[cmdFlush]++
	if c.restricted != nil {
		c.refuseFlush(lineFlushDenied, quiet)
		return
	}
	if !c.server.opt.FlushAll {
		c.refuseFlush(lineNoFlush, quiet)
		return
	}
	c.awaitStore()
	gone := c.goneIn()
	if gone != 0 && (!quiet || gone&waitStart != 0) {
		if !quiet || !c.takeTurn() {
			c.say(notApplied+c.countGone(gone, 1)+"\r\n", quiet)
			return
		}
		defer c.endTurn()
	}
	var delay time.Duration
	if args := len(words); args > 1 || args == 1 && !quiet {
		exptime, ok := parseExptime(words[0])
		if !ok {
			c.say(lineBadExpiry, quiet)
			return
		}
		if exptime > relativeMax { // absolute, as everywhere
			if fault := c.awaitClock(); fault != "" {
				c.say(fault, quiet)
				return
			}
			exptime -= c.server.opt.Now().Unix()
		}
		delay = time.Duration(max(0, exptime)) * time.Second
	}
	line := lineOK
	if admin := c.server.opt.Admin; admin == nil {
		line = "SERVER_ERROR flush_all not available\r\n"
	} else if err := c.runFlush(admin, delay); err != nil {
		c.server.opt.Logger.Error("flush_all failed; some records may remain, so repeat it", "error", err)
		line = "SERVER_ERROR flush_all failed (outcome unknown)\r\n"
	}
	c.say(line, quiet)
}
