package memcache

import (
	"encoding/binary"
	"strings"

	"kai/node/record"
)

// binaryStatus is the status of a binary reply.
type binaryStatus uint8

const (
	statusOK             binaryStatus = 0x00
	statusNotFound       binaryStatus = 0x01
	statusExists         binaryStatus = 0x02
	statusTooLarge       binaryStatus = 0x03
	statusInvalid        binaryStatus = 0x04
	statusNotStored      binaryStatus = 0x05
	statusNotNumeric     binaryStatus = 0x06
	statusForbidden      binaryStatus = 0x20
	statusAuthContinue   binaryStatus = 0x21
	statusUnknownCommand binaryStatus = 0x81
	// statusInternal is a failure that may have had an effect. statusTemporary is one that had none.
	statusInternal  binaryStatus = 0x84
	statusTemporary binaryStatus = 0x86
)

// message is memcached's text for a status.
func (s binaryStatus) message() string {
	switch s {
	case statusNotFound:
		return "Not found"
	case statusExists:
		return "Data exists for key."
	case statusTooLarge:
		return "Too large."
	case statusInvalid:
		return "Invalid arguments"
	case statusNotStored:
		return "Not stored."
	case statusNotNumeric:
		return "Non-numeric server-side value for incr or decr"
	case statusUnknownCommand:
		return "Unknown command"
	}
	return ""
}

// binaryEntry translates a fixed line of the text protocol into the reply to the current request. A refusal that
// memcached does not have keeps its line as the message, because the line names the fix.
func (c *conn) binaryEntry(line string) entry {
	e := entry{request: c.request, text: strings.TrimSuffix(line, "\r\n")}
	switch {
	case line == lineError:
		e.status, e.text = statusUnknownCommand, statusUnknownCommand.message()
	case line == lineTooLarge:
		e.status, e.text = statusTooLarge, statusTooLarge.message()
	case line == lineAuthFailed || line == lineUnauthenticated:
		e.status, e.text = statusForbidden, "Auth failure."
	case line == lineNoFlush || line == lineTLSRequired || strings.HasPrefix(line, "CLIENT_ERROR access denied"):
		e.status = statusForbidden
	case strings.HasPrefix(line, "CLIENT_ERROR"):
		e.status = statusInvalid
	case strings.HasPrefix(line, "SERVER_ERROR unavailable"):
		e.status = statusTemporary
	case strings.HasPrefix(line, "SERVER_ERROR"):
		e.status = statusInternal
	default:
		e.text, e.quiet = "", binaryCommands[c.request.opcode].quiet
	}
	return e
}

// appendHeader appends the header of a reply whose extras, key and value have the given lengths.
func (c *conn) appendHeader(r binaryRequest, status binaryStatus, extras, key, value int, cas record.Version) {
	var h [headerBytes]byte
	h[0], h[1], h[4], h[7] = magicReply, r.opcode, byte(extras), byte(status)
	binary.BigEndian.PutUint16(h[2:], uint16(key))
	binary.BigEndian.PutUint32(h[8:], uint32(extras+key+value))
	binary.BigEndian.PutUint32(h[12:], r.opaque)
	binary.BigEndian.PutUint64(h[16:], uint64(cas))
	c.out = append(c.out, h[:]...)
}

// appendFrame appends a reply that has no extras and no token.
func (c *conn) appendFrame(r binaryRequest, status binaryStatus, key, value string) {
	c.appendHeader(r, status, 0, len(key), len(value), 0)
	c.out = append(append(c.out, key...), value...)
}

// binaryReply appends the reply to an operation. It reports false when the client is gone.
func (c *conn) binaryReply(e *entry, op *record.Op, res *record.Result) bool {
	command := &binaryCommands[e.request.opcode]
	var key []byte
	if command.withKey {
		key = op.Key
	}
	switch res.Status {
	case record.Found, record.Touched:
		value := res.Value
		if command.kind == record.Touch {
			value = nil
		}
		c.appendHeader(e.request, statusOK, 4, len(key), len(value), res.CAS)
		c.out = append(binary.BigEndian.AppendUint32(c.out, res.Flags), key...)
		return c.appendValue(value)
	case record.Stored, record.Deleted:
		if !e.quiet {
			c.appendHeader(e.request, statusOK, 0, 0, 0, res.CAS)
		}
		return true
	case record.Counted:
		if !e.quiet {
			c.appendHeader(e.request, statusOK, 0, 0, 8, res.CAS)
			c.out = binary.BigEndian.AppendUint64(c.out, res.Number)
		}
		return true
	}
	switch status := failureStatus(op.Kind, res.Status); {
	case status == statusNotFound && e.quiet && !e.noreply: // a quiet retrieval
	case command.withKey && (status == statusNotFound || e.quiet):
		// A failure in a multi-get has its key and no message. Dalli before 3.2 takes a reply without a key for the end
		// of the multi-get, and would give the remaining values to later requests. It takes a message for a value.
		c.appendHeader(e.request, status, 0, len(key), 0, 0)
		c.out = append(c.out, key...)
	case status == statusTemporary || status == statusInternal:
		line := appendStatus(nil, res)
		c.appendFrame(e.request, status, "", string(line[:len(line)-len("\r\n")]))
	default:
		c.appendFrame(e.request, status, "", status.message())
	}
	return true
}

func failureStatus(kind record.OpKind, s record.Status) binaryStatus {
	switch {
	case s == record.NotFound, s == record.NotStored && kind == record.Replace:
		return statusNotFound
	case s == record.Exists, s == record.NotStored && kind == record.Add:
		return statusExists
	case s == record.NotStored:
		return statusNotStored
	case s == record.NotNumeric:
		return statusNotNumeric
	case s == record.TooLarge:
		return statusTooLarge
	case s == record.Unavailable:
		return statusTemporary
	}
	return statusInternal
}
