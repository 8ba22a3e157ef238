package memcache

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"kai/node/internal/replication/session"
	"kai/node/record"
)

// Order selects which pipelined commands of one connection may run concurrently (KAI_PIPELINE_ORDER). Commands on the
// same key take effect in connection order in every mode. docs/consistency.md is the specification.
type Order uint8

const (
	// OrderBatch applies commands in connection order, except the reads of an explicit batch: adjacent get and set
	// commands, or a run of one command, where each asks for its reply.
	OrderBatch Order = iota
	// OrderStrict applies every command in connection order.
	OrderStrict
	// OrderKey runs commands on different keys concurrently.
	OrderKey
)

var orderNames = []string{OrderBatch: "batch", OrderStrict: "strict", OrderKey: "key"}

// String returns "batch", "strict" or "key".
func (o Order) String() string {
	if int(o) < len(orderNames) {
		return orderNames[o]
	}
	return "order(" + strconv.Itoa(int(o)) + ")"
}

// MarshalText returns the name that UnmarshalText accepts.
func (o Order) MarshalText() ([]byte, error) { return []byte(o.String()), nil }

// UnmarshalText accepts "batch", "strict" or "key", ignoring case and surrounding white space.
func (o *Order) UnmarshalText(text []byte) error {
	i := slices.Index(orderNames, strings.ToLower(strings.TrimSpace(string(text))))
	if i < 0 {
		return fmt.Errorf("%q must be one of %s", text, strings.Join(orderNames, ", "))
	}
	*o = Order(i)
	return nil
}

// groupLen returns how many leading operations may be passed to the Store together: at least one. entries[0] belongs
// to ops[0]. A command without an operation, such as version, ends the group in every mode. writesFirst reports that
// the group has several writes whose order must be kept.
func (s *Server) groupLen(entries []entry, ops []record.Op) (n int, writesFirst bool) {
	switch s.opt.Order {
	case OrderKey:
		return keyGroupLen(entries, ops), false
	case OrderStrict:
		return 1, false
	}
	first := batchClass(&ops[0], entries[0].form)
	for n = 1; n < len(entries) && entries[n].form != formText; n++ {
		if entries[0].noreply || entries[n].noreply || batchClass(&ops[n], entries[n].form) != first {
			break
		}
	}
	return s.writesFirstLen(ops[:n])
}

// orderedLen returns how many leading mutations the Store should apply in order, or 0. That is faster than passing
// them one by one, which is the alternative for all commands that it takes.
func (s *Server) orderedLen(entries []entry, ops []record.Op) int {
	strict := s.opt.Order == OrderStrict
	if len(entries) < session.MinOrdered || !strict && !entries[0].noreply ||
		s.opt.Order == OrderKey && !extendsOneKey(ops) {
		return 0
	}
	n := 0
	for n < len(entries) && entries[n].form != formText && (strict || entries[n].noreply) && isWrite(&ops[n]) {
		n++
	}
	if n < session.MinOrdered {
		return 0
	}
	return n
}

// extendsOneKey reports whether ops begins with two appends, or prepends, to one key. The Store writes those together.
func extendsOneKey(ops []record.Op) bool {
	extends := ops[0].Kind == record.AppendTo || ops[0].Kind == record.Prepend
	return extends && len(ops) > 1 && ops[1].Kind == ops[0].Kind && bytes.Equal(ops[0].Key, ops[1].Key)
}

// triedInOrder defers the results of an ordered group that follow its first Unavailable one, and returns the number of
// the others. That one can then be retried before they run.
//
//go:noinline
func triedInOrder(results []record.Result) int {
	n := slices.IndexFunc(results, func(r record.Result) bool { return r.Status == record.Unavailable })
	if n < 0 {
		return len(results)
	}
	if results[n].Cause != record.Deferred {
		n++
	}
	session.Refuse(results[n:], record.Deferred)
	return n
}

// class is equal for commands that can form an explicit batch.
type class struct {
	kind record.OpKind
	form form
	mode record.Mode
}

// batchClass treats the plain reads and writes of the meta and binary protocols as get and set.
func batchClass(op *record.Op, f form) class {
	mode := op.Mode &^ record.Describe
	if op.Kind == record.Set || op.Kind == record.Get && mode == 0 && (f == formMetaGet || f == formBinary) {
		return class{kind: record.Get, form: formValue}
	}
	return class{op.Kind, f, mode}
}

// keyGroupLen is groupLen for OrderKey. A group with a noreply command names no key twice. The Store therefore starts
// all of it at once, and retrying that command cannot move it behind a later one on its key.
func keyGroupLen(entries []entry, ops []record.Op) int {
	n, noreply := 0, false
	for ; n < len(entries) && entries[n].form != formText; n++ {
		noreply = noreply || entries[n].noreply
	}
	if !noreply {
		return n
	}
	for i := range n {
		for j := range i {
			if bytes.Equal(ops[i].Key, ops[j].Key) {
				return i
			}
		}
	}
	return n
}
