package memcache

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Order selects which pipelined commands of one connection may run concurrently (KAI_PIPELINE_ORDER). Commands on the
// same key take effect in connection order in every mode. docs/consistency.md is the specification.
type Order uint8

const (
	// OrderBatch applies commands in connection order, except within an explicit batch: adjacent get and set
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
