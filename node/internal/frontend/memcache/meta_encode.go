package memcache

import (
	"encoding/base64"
	"strconv"

	"kai/node/record"
)

// metaReply appends the reply to a meta command. It reports false when the client is gone.
func (c *conn) metaReply(e *entry, op *record.Op, res *record.Result) bool {
	var code string
	switch res.Status {
	case record.Found, record.Stored, record.Deleted, record.Counted:
		if e.noreply {
			return true
		}
		return c.metaSuccess(e, op, res)
	case record.NotFound:
		if code = "NF"; e.form == formMetaGet || e.form == formMetaDebug {
			if code = "EN"; e.quiet {
				return true
			}
		}
	case record.NotStored:
		code = "NS"
	case record.Exists:
		code = "EX"
	default:
		c.out = appendStatus(c.out, res)
		return true
	}
	c.out = append(c.out, code...)
	if e.form != formMetaDebug {
		c.appendMetaFlags(e, op, res, false)
	}
	c.out = append(c.out, "\r\n"...)
	return true
}

func (c *conn) metaSuccess(e *entry, op *record.Op, res *record.Result) bool {
	var digits [20]byte
	var number []byte
	withValue, length := false, len(res.Value)
	switch e.form {
	case formMetaDebug:
		c.appendDebug(e, op, res)
		return true
	case formMetaGet:
		withValue = e.withValue && (op.CAS == 0 || op.CAS != res.CAS)
	case formMetaCount:
		number = strconv.AppendUint(digits[:0], res.Number, 10)
		withValue, length = e.withValue, len(number)
	}
	if withValue {
		c.out = strconv.AppendInt(append(c.out, "VA "...), int64(length), 10)
	} else {
		c.out = append(c.out, "HD"...)
	}
	c.appendMetaFlags(e, op, res, true)
	if e.form == formMetaGet && res.Marks != 0 {
		c.appendMarks(res.Marks)
	}
	if withValue {
		c.out = append(append(c.out, "\r\n"...), number...)
		if !c.appendValue(res.Value) {
			return false
		}
	}
	c.out = append(c.out, "\r\n"...)
	return true
}

// appendMetaFlags answers the flags of the request in their order.
func (c *conn) appendMetaFlags(e *entry, op *record.Op, res *record.Result, ok bool) {
	if e.flagsFrom == e.flagsTo {
		return
	}
	got := ok && e.form == formMetaGet
	hasItem := got || ok && e.form == formMetaCount
	expiry := res.Expiry
	for w, rest := nextFlag(c.in[e.flagsFrom:e.flagsTo]); len(w) > 0; w, rest = nextFlag(rest) {
		switch letter := w[0]; {
		case letter == 'O':
			c.out = append(append(c.out, ' '), w...)
		case letter == 'k':
			if c.appendKey(" k", op.Key, e.base64); e.base64 {
				c.out = append(c.out, " b"...)
			}
		case letter == 'c' && (hasItem || e.form == formMetaSet):
			c.appendNumber(" c", uint64(res.CAS))
		case letter == 'f' && got:
			c.appendNumber(" f", uint64(res.Flags))
		case letter == 's' && got:
			c.appendNumber(" s", uint64(len(res.Value)))
		case letter == 's' && e.form == formMetaSet:
			c.appendNumber(" s", max(res.Number, uint64(len(op.Value))))
		case (letter == 'h' || letter == 'l') && got: // Kai does not record reads
			c.out = append(c.out, ' ', letter, '0')
		case letter == 't' && hasItem:
			c.appendTTL(" t", expiry)
		case letter == 'T' && hasItem, letter == 'N' && res.Marks&record.Created != 0:
			expiry, _ = c.expiry(w[1:], "")
			expiry = c.storedExpiry(op, expiry)
		}
	}
}

func (c *conn) appendMarks(marks record.Marks) {
	if marks&record.Claimed != 0 {
		c.out = append(c.out, " Z"...)
	}
	if marks&record.Stale != 0 {
		c.out = append(c.out, " X"...)
	}
	if marks&record.Won != 0 {
		c.out = append(c.out, " W"...)
	}
}

// appendDebug appends the reply to me. The fields that describe memcached's LRU and slabs are constant.
func (c *conn) appendDebug(e *entry, op *record.Op, res *record.Result) {
	c.appendKey("ME ", op.Key, e.base64)
	c.appendTTL(" exp=", res.Expiry)
	c.appendNumber(" la=0 cas=", uint64(res.CAS))
	c.appendNumber(" fetch=no cls=1 size=", uint64(len(op.Key)+len(res.Value)))
	c.out = append(c.out, "\r\n"...)
}

// appendKey writes a key as its request did, so that a reply never holds a space or a newline of a decoded key.
func (c *conn) appendKey(label string, key []byte, encoded bool) {
	if c.out = append(c.out, label...); encoded {
		c.out = base64.StdEncoding.AppendEncode(c.out, key)
	} else {
		c.out = append(c.out, key...)
	}
}

func (c *conn) appendNumber(label string, n uint64) {
	c.out = strconv.AppendUint(append(c.out, label...), n, 10)
}

// appendTTL appends the seconds until expiry, or -1 for never.
func (c *conn) appendTTL(label string, expiry uint32) {
	ttl := int64(-1)
	if expiry != 0 {
		ttl = max(0, int64(expiry)-c.server.opt.Now().Unix())
	}
	c.out = strconv.AppendInt(append(c.out, label...), ttl, 10)
}
