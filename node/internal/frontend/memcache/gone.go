package memcache

import (
	"kai/node/internal/replication/session"
	"kai/node/record"
)

// A close looks the same as the half-close of a client that still reads, so it cancels nothing by itself: the Store
// lets a late write yield to a newer one. This file holds the exceptions, the waits that Kai imposes on purpose and
// that may outlast the Store's evidence. If one of them ends with the connection closed, the mutations that ask for a
// reply are not applied.

// waits is a set of those waits.
type waits uint8

const (
	waitStart waits = 1 << iota // for a Store that is starting, however briefly (startup.go)
	waitRate                    // for the user's rate, however briefly (rate.go)
	waitLogin                   // behind a login, for the request timeout (login.go)
)

const detailGone = "the client closed its connection while the command was waiting"

// imposedWaits records the waits that the server has imposed on a connection. It is zero for ordinary requests.
type imposedWaits struct {
	// waited holds the waits of the commands that are being answered.
	waited waits
	// closedIn holds the waits that ended with the connection closed. It is final: whatever the connection still
	// delivers was sent before.
	closedIn waits
}

// noteWait records a wait. A close after its end counts only for the last commands of the input.
func (c *conn) noteWait(w waits) { c.imposed.waited |= w }

// endWait records a wait that has held up all of the client's unanswered input, and looks for its close.
func (c *conn) endWait(w waits) {
	c.noteWait(w)
	c.closedDuring(w)
}

// closed reports whether the client has closed its connection, or its sending half.
func (c *conn) closed() bool { return c.socket.writeErr != nil || c.socket.peerClosed() }

// closedDuring reports whether the client has closed by this point of a wait.
func (c *conn) closedDuring(w waits) bool {
	p := &c.imposed
	if p.closedIn&w == 0 && (c.closed() || w == waitStart && c.readBacklog()) {
		p.closedIn |= w
	}
	return p.closedIn&w != 0
}

// abandoned reports that the client has closed behind the commands that are being answered, and expects their replies.
func (c *conn) abandoned() bool {
	return !c.uses.noreply && c.socket.exhausted()
}

// goneIn returns the waits after which the client counts as gone, or 0 if it is still there.
func (c *conn) goneIn() waits {
	p := &c.imposed
	if p.waited&^p.closedIn != 0 && c.abandoned() {
		return p.closedIn | p.waited
	}
	return p.closedIn
}

// demand is what a command needs from its client's presence.
type demand uint8

const (
	demandRead    demand = iota // it changes nothing
	demandReply                 // it is a mutation whose client waits for the outcome
	demandNoreply               // it is a mutation that its client considers done
)

func demandOf(e *entry, op *record.Op) demand {
	switch {
	case e.noreply:
		return demandNoreply
	case op.Mutates():
		return demandReply
	}
	return demandRead
}

// cutToDemand shortens the group to its leading commands of one demand, so that one verdict holds for all of them.
func (c *conn) cutToDemand(b *batch) demand {
	entries, ops, _ := b.group()
	first, n := demandOf(&entries[0], &ops[0]), 1
	for n < len(ops) && demandOf(&entries[n], &ops[n]) == first {
		n++
	}
	b.results = b.results[:n]
	c.group.noreply = first == demandNoreply
	return first
}

// screenGone applies the rule to the current group, which it may shorten. It reports whether the group goes to the
// Store, and otherwise fills the results.
//
//go:noinline
func (c *conn) screenGone(b *batch) bool {
	gone := c.goneIn()
	if gone == 0 {
		return true
	}
	switch c.cutToDemand(b) {
	case demandRead: // harmless, and nc still wants the values
		return true
	case demandNoreply:
		if gone&waitStart == 0 {
			return true
		}
		b.inTurn = c.takeTurn()
		if b.inTurn {
			return true
		}
	}
	c.group.ordered = false // the refusal holds for all of the group, so nothing is deferred
	session.Fail(b.results, c.countGone(gone, len(b.results)))
	return false
}

// countGone counts commands that are refused because their client has gone, and returns the detail of their error.
// Clients that give up on a starting node need no operator's attention, and are not counted.
func (c *conn) countGone(gone waits, commands int) (detail string) {
	switch {
	case c.socket.backlogFailed():
		return detailBacklog
	case gone&waitStart != 0:
		return detailLeft
	}
	for range commands {
		c.refused(causeClientGone, notApplied+detailGone, false)
	}
	return detailGone
}
