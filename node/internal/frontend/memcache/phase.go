package memcache

import (
	"sync/atomic"

	"kai/node/internal/base/invariant"
)

// phase says which commands a connection still accepts, and how its socket ends. DESIGN.md has the diagram.
type phase struct {
	state state
	// late means that DrainTimeout has passed: nobody waits for replies, and the Store is asked for nothing more. It is
	// not a state, because another goroutine sets it and it can coincide with any of them.
	late atomic.Bool
	// opened means that any PROXY header and TLS handshake have been read. A stop's goroutine reads it.
	opened atomic.Bool
}

// state is a stage of a connection's life. A connection never returns to an earlier one.
type state uint8

const (
	// stateServing accepts every command.
	stateServing state = iota + 1
	// stateNoreplyOnly belongs to a stopping server. It applies noreply writes, whose client would not notice their
	// loss. Any other operation aborts the connection.
	stateNoreplyOnly
	// stateClosing parses nothing more. The connection answers its batch, and lingers so that the client can read that.
	stateClosing
	// stateClosingNoreplyOnly is stateClosing for a batch that was parsed in stateNoreplyOnly, whose rule still holds.
	stateClosingNoreplyOnly
	// stateAborted executes nothing more. The connection is reset once the client has its earlier replies.
	stateAborted
	// stateExpelled ends a stranger without lingering, because another client may be waiting for its place.
	stateExpelled
	// stateDelivered is reset at once: the connection is idle, and its client has had time to read its replies.
	stateDelivered
	numStates
)

// event is a reason to change the state.
type event uint8

const (
	eventRestrict event = iota // a stopping server no longer starts commands that have a reply
	eventClose                 // the current batch is the last
	eventAbort                 // the connection ends in the place of a reply
	eventExpel                 // a stranger has been told why it is expelled
	eventDeliver               // a stopping server has waited long enough for an idle client
	numEvents
)

// transitions holds the state that follows each event, or 0 if the event cannot occur. An aborted connection can still
// meet a stop, because it waits for input if divert has aborted it.
var transitions = [numStates][numEvents]state{
	stateServing: {eventRestrict: stateNoreplyOnly, eventClose: stateClosing, eventAbort: stateAborted},
	stateNoreplyOnly: {
		eventRestrict: stateNoreplyOnly, eventClose: stateClosingNoreplyOnly, eventAbort: stateAborted,
		eventDeliver: stateDelivered,
	},
	stateClosing:            {eventClose: stateClosing, eventAbort: stateAborted, eventExpel: stateExpelled},
	stateClosingNoreplyOnly: {eventClose: stateClosingNoreplyOnly, eventAbort: stateAborted},
	stateAborted: {
		eventRestrict: stateAborted, eventClose: stateAborted, eventAbort: stateAborted, eventExpel: stateExpelled,
		eventDeliver: stateDelivered,
	},
	stateDelivered: {eventClose: stateDelivered},
}

// on changes the state. An event that cannot occur violates an invariant, and leaves the state as it is.
func (l *phase) on(e event) {
	if next := transitions[l.state][e]; next != 0 {
		l.state = next
	} else if invariant.Enabled {
		invariant.Check(false, "a client connection in state %d got event %d", l.state, e)
	}
}

// ending reports whether the connection parses no further command.
func (l *phase) ending() bool { return l.state >= stateClosing }

// noreplyOnly reports whether an operation that has a reply aborts the connection.
func (l *phase) noreplyOnly() bool {
	return l.state == stateNoreplyOnly || l.state == stateClosingNoreplyOnly
}
