package memcache

import (
	"bytes"
	"encoding/binary"
	"math"
	"strconv"

	"kai/node/record"
)

// The binary protocol is specified in memcached's doc/protocol-binary.txt. Its integers are big-endian.
const (
	magicRequest = 0x80
	magicReply   = 0x81
	headerBytes  = 24
	// maxBinaryBody is the body length above which memcached closes the connection instead of discarding the body.
	maxBinaryBody = 1 << 30
	// noVivify is the expiry with which incr and decr decline to create a counter.
	noVivify = math.MaxUint32

	opcodeSASLAuth = 0x21

	lineBadFrame = "CLIENT_ERROR malformed binary request\r\n"
)

// action is what a binary opcode asks for.
type action uint8

const (
	actionUnknown action = iota
	actionOperation
	actionNoop
	actionVersion
	actionStat
	actionFlush
	actionQuit
	actionMechanisms
	actionLogin
)

// binaryCommand describes an opcode.
type binaryCommand struct {
	action action
	kind   record.OpKind
	extras uint8 // their length
	// hasValue allows a value in the request. withKey repeats the key in the reply.
	hasValue, withKey, quiet bool
}

var binaryCommands = func() (table [256]binaryCommand) {
	for _, c := range []struct {
		opcode, quietOpcode uint8 // equal if there is no quiet variant
		binaryCommand
	}{
		{0x00, 0x09, binaryCommand{action: actionOperation, kind: record.Get}},
		{0x0c, 0x0d, binaryCommand{action: actionOperation, kind: record.Get, withKey: true}},
		{0x1d, 0x1e, binaryCommand{action: actionOperation, kind: record.GetAndTouch, extras: 4}},
		{0x23, 0x24, binaryCommand{action: actionOperation, kind: record.GetAndTouch, extras: 4, withKey: true}},
		{0x1c, 0x1c, binaryCommand{action: actionOperation, kind: record.Touch, extras: 4}},
		{0x01, 0x11, binaryCommand{action: actionOperation, kind: record.Set, extras: 8, hasValue: true}},
		{0x02, 0x12, binaryCommand{action: actionOperation, kind: record.Add, extras: 8, hasValue: true}},
		{0x03, 0x13, binaryCommand{action: actionOperation, kind: record.Replace, extras: 8, hasValue: true}},
		{0x0e, 0x19, binaryCommand{action: actionOperation, kind: record.AppendTo, hasValue: true}},
		{0x0f, 0x1a, binaryCommand{action: actionOperation, kind: record.Prepend, hasValue: true}},
		{0x04, 0x14, binaryCommand{action: actionOperation, kind: record.Delete}},
		{0x05, 0x15, binaryCommand{action: actionOperation, kind: record.Incr, extras: 20}},
		{0x06, 0x16, binaryCommand{action: actionOperation, kind: record.Decr, extras: 20}},
		{0x07, 0x17, binaryCommand{action: actionQuit}},
		{0x08, 0x18, binaryCommand{action: actionFlush, extras: 4}},
		{0x0a, 0x0a, binaryCommand{action: actionNoop}},
		{0x0b, 0x0b, binaryCommand{action: actionVersion}},
		{0x10, 0x10, binaryCommand{action: actionStat}},
		{0x20, 0x20, binaryCommand{action: actionMechanisms}},
		{opcodeSASLAuth, opcodeSASLAuth, binaryCommand{action: actionLogin, hasValue: true}},
		{0x22, 0x22, binaryCommand{action: actionLogin, hasValue: true}},
	} {
		quiet := c.binaryCommand
		quiet.quiet = true
		table[c.quietOpcode] = quiet
		table[c.opcode] = c.binaryCommand
	}
	return table
}()

// fits reports whether a request has the parts that its command takes.
func (b *binaryCommand) fits(extras, key, value int) bool {
	switch {
	case value > 0 && !b.hasValue, extras != int(b.extras) && (extras != 0 || b.action != actionFlush):
		return false
	case b.action == actionStat:
		return true
	}
	return key > 0 == (b.action == actionOperation || b.action == actionLogin)
}

// binaryRequest is what the reply to a request repeats.
type binaryRequest struct {
	opaque uint32
	opcode uint8
}

// nextBinary is next for a connection that began with a binary request. have is the unconsumed input.
func (c *conn) nextBinary(have []byte) bool {
	if len(have) < headerBytes {
		return false
	}
	if have[0] != magicRequest { // without a header there is nothing to reply to
		c.refused(causeMalformed, lineBadFrame, false)
		c.phase.on(eventClose)
		return false
	}
	c.request = binaryRequest{opaque: binary.BigEndian.Uint32(have[12:]), opcode: have[1]}
	command := &binaryCommands[have[1]]
	extras, key := int(have[4]), int(binary.BigEndian.Uint16(have[2:]))
	body := int64(binary.BigEndian.Uint32(have[8:]))
	value := int(min(body, maxBinaryBody)) - extras - key
	switch {
	case value < 0:
		return c.closeBinary(statusUnknownCommand)
	case body > maxBinaryBody || key > record.MaxKey:
		return c.closeBinary(statusInvalid)
	case c.isStranger() && (c.access.lacksTLS || !precedesLogin(c.request.opcode)):
		c.turnAway()
		return false
	case command.action == actionUnknown, command.action >= actionMechanisms && c.server.opt.Security.Users == nil:
		c.r += headerBytes
		c.refused(causeUnsupported, lineError, false)
		c.replyAfter(uint64(body), lineError)
		return true
	case !command.fits(extras, key, value), command.action == actionLogin && value > maxToken:
		return c.closeBinary(statusInvalid)
	case value > c.server.opt.MaxValueBytes && command.action != actionLogin:
		c.r += headerBytes
		c.counts[storeTooLarge]++
		c.refuseBlock(uint64(body), lineTooLarge, false)
		return true
	}
	total := headerBytes + int(body)
	if len(have) < total {
		c.need = total
		return false
	}
	if command.action >= actionStat && len(c.entries) > 0 {
		return false // these answer for, or act on, everything before them
	}
	c.r, c.need = c.r+total, 0
	keyAt := headerBytes + extras
	if command.action != actionOperation {
		c.binaryOther(command, have[headerBytes:keyAt], have[keyAt:keyAt+key], have[keyAt+key:total])
		return true
	}
	op := record.Op{Kind: command.kind, Key: have[keyAt : keyAt+key]}
	if command.hasValue {
		op.Value = have[keyAt+key : total : total]
		c.counts[cmdSet]++
	}
	c.binaryOp(&op, command.quiet, have[headerBytes:keyAt], record.Version(binary.BigEndian.Uint64(have[16:])))
	return true
}

// closeBinary refuses a request whose lengths cannot be trusted, and ends the connection as memcached does.
func (c *conn) closeBinary(status binaryStatus) bool {
	c.refused(causeMalformed, lineBadFrame, false)
	c.replyStatus(status)
	c.phase.on(eventClose)
	return false
}

// replyStatus answers the current request with a status and memcached's message for it.
func (c *conn) replyStatus(status binaryStatus) {
	c.entries = append(c.entries, entry{request: c.request, status: status, text: status.message()})
}

// binaryOp completes op from the extras and the token of its request, and adds it to the batch.
func (c *conn) binaryOp(op *record.Op, quiet bool, extras []byte, cas record.Version) {
	e := entry{form: formBinary, request: c.request, quiet: quiet, noreply: quiet}
	var exptime uint32
	expiry := &op.Expiry
	switch op.Kind {
	case record.Get:
		e.noreply = false
		c.gets++
		c.op(*op, e)
		return
	case record.Touch, record.GetAndTouch:
		e.noreply, exptime, cas = false, binary.BigEndian.Uint32(extras), 0
		c.gets++
	case record.Set, record.Add, record.Replace:
		op.Flags, exptime = binary.BigEndian.Uint32(extras), binary.BigEndian.Uint32(extras[4:])
		if cas != 0 {
			op.Kind = record.CompareAndSwap
		}
	case record.Incr, record.Decr:
		op.Delta = binary.BigEndian.Uint64(extras)
		if at := binary.BigEndian.Uint32(extras[16:]); at != noVivify {
			op.Mode, op.Initial = record.Vivify, binary.BigEndian.Uint64(extras[8:])
			exptime, expiry = at, &op.NewExpiry
		}
	}
	if op.CAS = cas; cas != 0 && op.Kind != record.CompareAndSwap {
		op.Mode |= record.Compare
	}
	var fault string
	if *expiry, fault = c.expiryAt(unwrapExptime(int64(exptime))); fault != "" {
		c.say(fault, false)
		return
	}
	if !quiet && op.Kind != record.Delete && op.Kind != record.GetAndTouch {
		op.Mode |= record.Describe // the reply carries the token
	}
	c.op(*op, e)
}

// binaryOther answers the requests that are not operations on a key, through the text commands that do the same.
func (c *conn) binaryOther(command *binaryCommand, extras, key, value []byte) {
	switch command.action {
	case actionMechanisms:
		c.entries = append(c.entries, entry{request: c.request, text: "PLAIN"})
	case actionLogin:
		c.saslLogin(key, value)
	case actionNoop:
		c.say(lineOK, false)
	case actionVersion:
		c.entries = append(c.entries, entry{request: c.request, text: c.server.opt.Version})
	case actionQuit:
		c.say(lineOK, false)
		c.phase.on(eventClose)
	case actionFlush:
		var words [][]byte
		if len(extras) > 0 {
			words = append(words, strconv.AppendUint(nil, uint64(binary.BigEndian.Uint32(extras)), 10))
		}
		c.flushAll(words)
	case actionStat:
		switch string(key) {
		case "", "settings", "items", "slabs", "conns", "sizes", "reset", "detail on", "detail off", "detail dump":
			c.stats(bytes.Fields(key))
		default:
			c.refused(causeUnsupported, lineError, false)
			c.replyStatus(statusNotFound)
		}
	}
}
