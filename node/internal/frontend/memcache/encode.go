package memcache

import (
	"strconv"

	"kai/node/record"
)

// form says how the reply to an operation looks.
type form uint8

const (
	formText     form = iota // entry.text; no operation
	formStatus               // one line
	formValue                // VALUE, for get and gat
	formValueCAS             // VALUE with the cas token, for gets and gats
	formBinary
	formMetaGet
	formMetaSet
	formMetaDelete
	formMetaCount
	formMetaDebug
)

// entry is one place in the order of replies.
type entry struct {
	text string
	form form
	// noreply marks a mutation whose client does not wait for it: it has noreply, or it is quiet.
	noreply bool
	first   bool // of a retrieval's keys
	last    bool // of them
	// quiet omits the usual reply of a meta or binary request: a retrieval's miss, or a mutation's success.
	quiet bool
	// onlyCreates marks a set that runs as an add, and cutOff a failed read of a node that is cut off; see ReadGuard.
	onlyCreates, cutOff bool

	// A meta request has the flags b and v, and all its flags in the read buffer.
	base64, withValue  bool
	flagsFrom, flagsTo uint32

	// A binary request without an operation is answered with status and text.
	status    binaryStatus
	textIsKey bool
	unnoticed bool // a text client may ignore this refusal; see refuseFlush
	request   binaryRequest
}

// encode appends the replies of one group to the reply buffer, and writes it out whenever it has grown
// long. It reports false when the client is gone.
func (c *conn) encode(entries []entry, ops []record.Op, results []record.Result) bool {
	if c.server.memory.short(0) {
		c.chargeResults(results)
	}
	values, size := 0, 0
	for i := range entries {
		e, op, res := &entries[i], &ops[i], &results[i]
		c.countOutcome(op.Kind, res.Status)
		if e.failsWith(res) && c.closesOnError() || e.cutOff && e.form == formBinary {
			return c.closeAtResult(res)
		}
		switch e.form {
		case formStatus:
			c.countFailure(res, e.noreply)
			if !e.noreply {
				c.out = appendStatus(c.out, res)
			}
		case formValue, formValueCAS:
			values++
			size += len(res.Value)
			if e.first {
				c.from = len(c.out)
			}
			if e.first || i == 0 {
				c.undecided(entries[i:], results[i:])
			}
			if !c.value(op.Key, res, e) {
				return false
			}
		default:
			if op.Kind == record.Get || op.Kind == record.GetAndTouch {
				values++
				size += len(res.Value)
			}
			c.countFailure(res, false) // quiet requests are told of failures
			if e.form == formBinary && !c.binaryReply(e, op, res) || e.form != formBinary && !c.metaReply(e, op, res) {
				return false
			}
		}
		if len(c.out) >= flushAt && !c.flush() {
			return false
		}
	}
	c.held = max(c.held, size+len(results)*keptEach)
	c.learn(size, values)
	return true
}

// undecided fails the retrieval whose keys in this group begin with entries, if one of them is undecided: that must
// not look like a miss. Its error line is the whole reply, as memcached's are (process_get_command_err), unless
// VALUEs of earlier groups have been written already: then it ends them in the place of END.
func (c *conn) undecided(entries []entry, results []record.Result) {
	for i := range entries {
		if s := results[i].Status; s != record.Found && s != record.NotFound {
			if c.from >= 0 {
				c.out = c.out[:c.from]
			}
			if !c.closesOnError() { // otherwise encode ends the connection when it reaches that key
				c.out = appendFailedRead(c.out, &entries[i], &results[i])
			}
			c.get.failed = true
			return
		}
		if entries[i].last {
			return
		}
	}
}

// value appends the reply to one key of a retrieval (protocol.txt, "Retrieval command"). A miss says
// nothing, and so does what belongs to a reply that has failed.
func (c *conn) value(key []byte, res *record.Result, e *entry) bool {
	if !c.get.failed && res.Status == record.Found {
		c.out = append(c.out, "VALUE "...)
		c.out = append(c.out, key...)
		c.out = append(c.out, ' ')
		c.out = strconv.AppendUint(c.out, uint64(res.Flags), 10)
		c.out = append(c.out, ' ')
		c.out = strconv.AppendUint(c.out, uint64(len(res.Value)), 10)
		if e.form == formValueCAS {
			c.out = append(c.out, ' ')
			c.out = strconv.AppendUint(c.out, uint64(res.CAS), 10)
		}
		c.out = append(c.out, "\r\n"...)
		if !c.appendValue(res.Value) {
			return false
		}
		c.out = append(c.out, "\r\n"...)
	}
	if e.last {
		if !c.get.failed {
			c.out = append(c.out, lineEnd...)
		}
		c.get.failed = false
	}
	return true
}

// appendValue appends a value, or writes it from the Store's memory if it is large. It reports false when the client
// is gone.
func (c *conn) appendValue(value []byte) bool {
	if len(value) >= direct || len(value) >= smallValue && c.server.memory.short(0) {
		return c.writeWith(value)
	}
	c.out = append(c.out, value...)
	return true
}

// appendFixed appends the reply of an entry that has no operation.
func (c *conn) appendFixed(e *entry) {
	switch {
	case c.protocol != protocolBinary:
		c.out = append(c.out, e.text...)
	case e.textIsKey:
		c.appendFrame(e.request, e.status, e.text, "")
	case !e.quiet:
		c.appendFrame(e.request, e.status, "", e.text)
	}
}

// appendStatus is the one place where outcomes become reply lines.
func appendStatus(dst []byte, res *record.Result) []byte {
	switch res.Status {
	case record.Stored:
		return append(dst, "STORED\r\n"...)
	case record.NotStored:
		return append(dst, "NOT_STORED\r\n"...)
	case record.Exists:
		return append(dst, "EXISTS\r\n"...)
	case record.NotFound:
		return append(dst, "NOT_FOUND\r\n"...)
	case record.Deleted:
		return append(dst, "DELETED\r\n"...)
	case record.Touched:
		return append(dst, "TOUCHED\r\n"...)
	case record.Counted:
		return append(strconv.AppendUint(dst, res.Number, 10), "\r\n"...)
	case record.NotNumeric:
		return append(dst, "CLIENT_ERROR cannot increment or decrement non-numeric value\r\n"...)
	case record.TooLarge:
		return append(dst, lineTooLarge...)
	case record.Unavailable:
		return appendDetail(dst, "SERVER_ERROR unavailable (not applied)", res.Detail)
	case record.Corrupt:
		return appendDetail(dst, "SERVER_ERROR corrupt", res.Detail)
	case record.Unknown:
		return appendDetail(dst, "SERVER_ERROR timeout (outcome unknown)", res.Detail)
	}
	// No outcome, or one that this reply has no line for: nothing definite may be said.
	return append(dst, "SERVER_ERROR internal error (outcome unknown)\r\n"...)
}

func appendDetail(dst []byte, line, detail string) []byte {
	dst = append(dst, line...)
	if detail != "" {
		dst = append(dst, ": "...)
	}
	for i := 0; i < len(detail); i++ {
		if detail[i] >= ' ' { // a line break would be taken for the end of the reply
			dst = append(dst, detail[i])
		}
	}
	return append(dst, "\r\n"...)
}
