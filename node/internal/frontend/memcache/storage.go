package memcache

import (
	"math"

	"kai/node/record"
)

// maxLength is the greatest number that memcached takes for the length of a data block (_process_request_storage).
// A greater one is usually a wrapped negative number, and no block of that length follows.
const maxLength = math.MaxInt32 - 2

// storage parses <key> <flags> <exptime> <bytes> [<cas unique>] [noreply] and the data block
// (protocol.txt, "Storage commands"). Once the length of the block is known, the block is consumed
// whatever else is wrong: it must never be taken for commands. memcached does so since 1.6.40
// (process_update_cmd_start); before, only when the value is too large.
func (c *conn) storage(kind record.OpKind, words [][]byte, size int) bool {
	quiet, args := noreply(words), 4
	if kind == record.CompareAndSwap {
		args = 5
	}
	if len(words) < 4 || len(words) > args+1 {
		return c.refuseUnframed(size, lineError)
	}
	length, ok := parseUint(words[3], maxLength)
	if !ok {
		return c.refuseUnframed(size, lineBadFormat)
	}
	op := record.Op{Kind: kind, Key: words[0]}
	loginForm := c.access != nil && kind == record.Set && length <= maxToken
	if loginForm && c.mayBeLogin(op.Key) {
		switch block := c.in[c.r+size : c.w]; {
		case len(c.ops) > 0: // they run with the rights that admitted them
			return false
		case len(block) < int(length)+2:
			c.need = size + int(length) + 2
			return false
		case c.isLogin(op.Key, words[1], block[:length], quiet):
			return c.textLogin(size, int(length))
		}
	}
	c.expectBlock(size, length)
	var stored bool
	switch op.Value, stored, ok = c.dataBlock(size, length, c.storageArgs(&op, words), quiet); {
	case !stored:
	case loginForm && c.repeatsLogin(op.Value):
		c.say(lineStored, quiet)
	default:
		c.op(op, entry{form: formStatus, noreply: quiet})
	}
	return ok
}

// refuseUnframed consumes size bytes of a storage command whose length is missing or wrong, and ends the connection
// with an error, also under noreply. The end of the value is unknown, so any further input could be a part of it.
func (c *conn) refuseUnframed(size int, line string) (consumed bool) {
	c.r += size
	c.say(line, false)
	c.phase.on(eventClose)
	return true
}

// expectBlock notes until dataBlock whether the block behind a line is incomplete. The line is then parsed again later,
// and is not held before that, so that leftWhileHeld applies to it.
func (c *conn) expectBlock(size int, length uint64) {
	c.blockPending = uint64(c.w-c.r-size) < length+2
}

// dataBlock consumes a line of size bytes and the data block behind it, unless more input is needed. It answers a
// request that has a fault or a bad block itself; otherwise valid is true.
func (c *conn) dataBlock(size int, length uint64, fault string, quiet bool) (value []byte, valid, consumed bool) {
	c.blockPending = false
	if fault == "" && length > uint64(c.server.opt.MaxValueBytes) {
		fault = lineTooLarge
		c.counts[storeTooLarge]++
	}
	if fault != "" {
		c.r += size
		c.refuseBlock(length+2, fault, quiet)
		return nil, false, true
	}
	total := size + int(length) + 2
	have := c.in[c.r:c.w]
	if len(have) < total {
		c.need = total
		return nil, false, false
	}
	c.r += total
	c.counts[cmdSet]++
	if have[total-2] != '\r' || have[total-1] != '\n' {
		return nil, false, c.refuseUnframed(0, lineBadChunk)
	}
	return have[size : total-2 : total-2], true, true
}

// storageArgs fills flags, expiry and cas token, or says what is wrong.
func (c *conn) storageArgs(op *record.Op, words [][]byte) (fault string) {
	if len(op.Key) > record.MaxKey {
		return lineBadFormat
	}
	flags, ok := parseUint(words[1], math.MaxUint32)
	if !ok {
		return lineBadFormat
	}
	op.Flags = uint32(flags)
	if op.Kind == record.CompareAndSwap {
		if len(words) < 5 {
			return lineBadFormat
		}
		cas, ok := parseUint(words[4], math.MaxUint64)
		if !ok {
			return lineBadFormat
		}
		op.CAS = record.Version(cas)
	}
	op.Expiry, fault = c.expiry(words[2], lineBadFormat)
	return fault
}

const (
	// relativeMax is the longest exptime that counts from now (protocol.txt, "Expiration times").
	relativeMax = 60 * 60 * 24 * 30
	// expired is an expiry that has passed.
	expired = 1
	// wrappedFrom is 2105-01-01T00:00:00Z. Some clients print a negative exptime as an unsigned 32-bit number, so -1
	// arrives as 4294967295. Numbers from here on are such times, down to -402 days; smaller ones are dates.
	wrappedFrom = 4_260_211_200
)

// parseExptime reads an exptime and restores the sign of a wrapped negative one. A date beyond 32 bits becomes the last
// one that a record can hold.
func parseExptime(word []byte) (int64, bool) {
	exptime, ok := parseInt(word)
	if exptime > math.MaxUint32 {
		return wrappedFrom - 1, ok
	}
	return unwrapExptime(exptime), ok
}

func unwrapExptime(exptime int64) int64 {
	if exptime >= wrappedFrom {
		return exptime - 1<<32
	}
	return exptime
}

// expiry turns an exptime into absolute Unix seconds, 0 for never. malformed is the fault of a word
// that is no number.
func (c *conn) expiry(word []byte, malformed string) (at uint32, fault string) {
	exptime, ok := parseExptime(word)
	if !ok {
		return 0, malformed
	}
	return c.expiryAt(exptime)
}

// expiryAt is absolute for a time that is to be stored, which needs Options.Expiration.
func (c *conn) expiryAt(exptime int64) (at uint32, fault string) {
	if exptime != 0 && !c.server.opt.Expiration {
		return 0, lineNoExpiry
	}
	return c.absolute(exptime)
}

// absolute turns an exptime into Unix seconds, 0 for never.
func (c *conn) absolute(exptime int64) (at uint32, fault string) {
	switch {
	case exptime == 0:
		return 0, ""
	case exptime < 0:
		return expired, ""
	case c.server.opt.Expiration:
		if fault = c.awaitClock(); fault != "" {
			return 0, fault
		}
	}
	now := c.server.opt.Now().Unix()
	if exptime <= relativeMax {
		exptime += now
	}
	if exptime <= now || exptime > math.MaxUint32 {
		return expired, ""
	}
	return uint32(exptime), ""
}
