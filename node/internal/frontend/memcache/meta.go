package memcache

import (
	"cmp"

	"kai/node/internal/wire/field"
	"kai/node/record"
)

const (
	lineMetaNoop     = "MN\r\n"
	lineBadSetMode   = "CLIENT_ERROR invalid mode for ms M token\r\n"
	lineBadCountMode = "CLIENT_ERROR invalid mode for ma M token\r\n"
	lineBadCountFlag = "CLIENT_ERROR invalid or duplicate flag\r\n"
)

// meta parses a meta command (protocol.txt, "Meta Commands") as command does. name is its second letter, args is the
// rest of its line, and end is the offset in c.in at which args ends.
func (c *conn) meta(name byte, args []byte, end, size int) bool {
	var r metaRequest
	r.key, args = word(args)
	if name == 's' {
		return c.metaSet(&r, args, end, size)
	}
	c.r += size
	var op record.Op
	var e entry
	fault := lineBadFormat
	switch {
	case name == 'n':
		fault = lineMetaNoop
	case len(r.key) == 0:
	case name == 'g':
		e.form, fault = formMetaGet, c.metaGet(&op, &r, args)
	case name == 'd':
		e.form, fault = formMetaDelete, c.metaDelete(&op, &r, args)
	case name == 'a':
		e.form, fault = formMetaCount, c.metaCount(&op, &r, args)
	case name == 'e':
		e.form, fault = formMetaDebug, metaDebug(&op, &r, args)
	}
	if fault = cmp.Or(fault, r.refusal); fault != "" {
		c.say(fault, false)
		return true
	}
	e.flagsFrom, e.flagsTo = uint32(end-len(args)), uint32(end)
	c.metaOp(&op, &r, e)
	return true
}

// metaOp adds the operation of a consumed request to the batch.
func (c *conn) metaOp(op *record.Op, r *metaRequest, e entry) {
	e.quiet, e.base64, e.withValue = r.seen.has('q'), r.seen.has('b'), r.seen.has('v')
	if op.Key = r.key; e.base64 {
		op.Key = decodeKey(r.key)
	}
	if r.seen&traceFlags != 0 || e.form == formMetaDebug { // me does not parse its flags
		c.noteParent(op.Key, c.in[e.flagsFrom:e.flagsTo])
	}
	if r.seen&returnedFlags == 0 {
		e.flagsTo = e.flagsFrom
	}
	switch e.form {
	case formMetaGet, formMetaDebug:
		c.gets++
		c.uses.followUp = true
	case formMetaDelete:
		e.noreply = e.quiet
	default:
		e.noreply = e.quiet
		if r.seen.has('c') {
			op.Mode |= record.Describe
		}
	}
	c.op(*op, e)
}

// metaGet makes mg a plain read unless it sets the expiry. claim repeats a read that could win as a mutation.
func (c *conn) metaGet(op *record.Op, r *metaRequest, flags []byte) (fault string) {
	if fault = c.parseMetaFlags(r, flags, 2); fault != "" {
		return fault
	}
	op.Kind, op.CAS = record.Get, r.cas // only the reply depends on the token
	if r.needsExpiry {
		op.Mode |= record.Describe
	}
	if r.seen.has('N') {
		op.Mode |= record.Vivify
		op.NewExpiry, op.Token = r.newExpiry, r.token
	}
	if r.recache != 0 {
		op.Mode |= record.Describe
		field.SetRecacheBefore(op, r.recache)
		if r.touchFirst {
			op.Mode |= record.TouchFirst
		}
	}
	if r.seen.has('T') {
		op.Kind, op.Expiry = record.GetAndTouch, r.expiry
		op.Mode |= record.Claim | record.SetExpiry
		if !r.seen.has('v') && !r.seen.has('s') && !r.seen.has('c') {
			op.Kind = record.Touch // the value need not cross the network
		}
	}
	return ""
}

// metaDebug parses me <key> [b].
func metaDebug(op *record.Op, r *metaRequest, flags []byte) (fault string) {
	op.Kind, op.Mode = record.Get, record.Describe
	if flag, _ := word(flags); string(flag) == "b" {
		if r.seen = flagsOf("b"); checkBase64(r.key) != "" {
			return lineBadFormat
		}
	} else if len(r.key) > record.MaxKey {
		return lineBadFormat
	}
	return ""
}

// metaSet parses ms <key> <bytes> <flags>* and the data block, which is consumed whatever else is wrong.
func (c *conn) metaSet(r *metaRequest, args []byte, end, size int) bool {
	lengthWord, flags := word(args)
	length, ok := parseUint(lengthWord, maxLength)
	if !ok {
		return c.refuseUnframed(size, lineBadFormat)
	}
	var op record.Op
	c.expectBlock(size, length)
	fault := c.parseMetaFlags(r, flags, 3)
	if fault == "" {
		fault = cmp.Or(metaSetMode(&op, r), r.refusal)
	}
	var stored bool
	if op.Value, stored, ok = c.dataBlock(size, length, fault, false); stored {
		c.metaOp(&op, r, entry{form: formMetaSet, flagsFrom: uint32(end - len(flags)), flagsTo: uint32(end)})
	}
	return ok
}

func metaSetMode(op *record.Op, r *metaRequest) (fault string) {
	op.Flags, op.Expiry, op.CAS, op.Token = r.flags, r.expiry, r.cas, r.token
	switch r.mode {
	case 0, 'S':
		op.Kind = record.Set
	case 'R':
		op.Kind = record.Replace
	case 'E':
		op.Kind = record.Add
	case 'A':
		op.Kind = record.AppendTo
	case 'P':
		op.Kind = record.Prepend
	default:
		return lineBadSetMode
	}
	switch {
	case op.Kind == record.AppendTo || op.Kind == record.Prepend:
		if r.cas != 0 {
			op.Mode |= record.Compare
		}
		if r.seen.has('N') {
			op.Mode |= record.Vivify
			op.NewExpiry = r.vivifyExpiry
		}
		if r.seen.has('s') {
			op.Mode |= record.Describe
		}
	case op.Kind != record.Add && r.seen.has('C'):
		if op.Kind = record.CompareAndSwap; r.seen.has('I') {
			op.Mode |= record.Invalidate
		}
	}
	return ""
}

func (c *conn) metaDelete(op *record.Op, r *metaRequest, flags []byte) (fault string) {
	if fault = c.parseMetaFlags(r, flags, 2); fault != "" {
		return fault
	}
	op.Kind = record.Delete
	if r.seen.has('C') {
		op.Mode, op.CAS = record.Compare, r.cas
	}
	if r.seen.has('I') {
		op.Mode |= record.Invalidate
	}
	if r.seen.has('x') {
		op.Mode |= record.Empty
	}
	if op.Mode&(record.Invalidate|record.Empty) != 0 {
		op.Flags, op.Expiry, op.Token = r.flags, r.expiry, r.token
		if r.seen.has('T') {
			op.Mode |= record.SetExpiry
		}
	}
	return ""
}

func (c *conn) metaCount(op *record.Op, r *metaRequest, flags []byte) (fault string) {
	r.delta = 1
	if c.parseMetaFlags(r, flags, 2) != "" {
		return lineBadCountFlag
	}
	switch r.mode {
	case 0, 'I', '+':
		op.Kind = record.Incr
	case 'D', '-':
		op.Kind = record.Decr
	default:
		return lineBadCountMode
	}
	op.Delta, op.Token = r.delta, r.token
	if r.cas != 0 {
		op.Mode, op.CAS = record.Compare, r.cas
	}
	if r.seen.has('N') {
		op.Mode |= record.Vivify
		op.NewExpiry, op.Initial = r.newExpiry, r.initial
	}
	if r.seen.has('T') {
		op.Mode |= record.SetExpiry
		op.Expiry = r.expiry
	}
	if r.needsExpiry {
		op.Mode |= record.Describe
	}
	return ""
}
