//go:build linux && (amd64 || arm64)

package trials

import (
	"fmt"
	"math"
	"slices"
	"time"

	"kai/node/internal/test/judge"
	"kai/node/internal/test/rig"
)

// attributes are the flags and the expiry that a command has set, or that a read has shown.
type attributes struct {
	hasFlags, hasExpiry bool
	flags               uint32
	expiry              period // contains the expiry time
}

// noExpiry is the expiry of a record that never expires.
var noExpiry = period{forever, forever}

// longestLifetime is the largest expiry that the protocol counts from the command, in seconds.
const longestLifetime = 30 * 24 * 60 * 60

// lifetime returns the command's expiry if that counts from the command, and otherwise 0.
func lifetime(q rig.Command) time.Duration {
	if q.TTL > longestLifetime {
		return 0
	}
	return time.Duration(q.TTL) * time.Second
}

// withAttributes gives a command random flags. If the nodes allow it, most also get an expiry days or years away.
func (c *trialClient) withAttributes(q rig.Command) rig.Command {
	q.Flags, q.TTL = oneOf(c.turn, 0, math.MaxUint32, c.Uint32(), c.Uint32()), 0
	if c.tr.plan.has("expiry") && c.chance(.7) {
		q.TTL = int(c.tr.contended.Base.Unix()) + judge.ExpiryStep*(1+c.IntN(5000))
	}
	return q
}

// attributesSet returns those that a write or a touch gives its record.
func (tr *trial) attributesSet(q rig.Command, a access) attributes {
	given := rig.Metadata{HasFlags: a.kind == wrote, HasExpiry: true, Flags: q.Flags, Expires: int64(q.TTL)}
	set := tr.attributesShown(given, 0)
	if a.ttl > 0 {
		set.expiry = period{a.call + a.ttl, a.ret + a.ttl}
		if a.fate == rig.Unknown {
			set.expiry.to += trialLimit // a node may read the command after its client has left
		}
	}
	return set
}

// attributesShown returns those of a hit. A reader that adds the remaining time to its own clock gets an expiry that
// is late by up to the delay of the reply.
func (tr *trial) attributesShown(m rig.Metadata, delay time.Duration) attributes {
	shown := attributes{m.HasFlags, m.HasExpiry, m.Flags, noExpiry}
	if m.Expires != 0 {
		at := tr.at(time.Unix(m.Expires, 0))
		shown.expiry = period{at - delay, at}
	}
	return shown
}

// judgeAttributes requires that one of the writes that explain a read's value also explains its flags and expiry.
func (r *registers) judgeAttributes(all, sources []access, read access) (broken rule, why string) {
	lastTouch := r.lastTouch(all, read)
	for _, w := range sources {
		switch {
		case read.hasFlags && read.flags != w.flags:
			broken, why = ruleFlags, fmt.Sprintf("its value is from %v", w)
		case !read.hasExpiry || r.explainsExpiry(all, w, read, lastTouch.call):
			return "", ""
		case !r.explainsExpiry(all, w, read, -forever):
			broken, why = ruleExpiryTime, fmt.Sprintf("its value is from %v, and no touch has set that expiry", w)
		case read.kind == readNearest:
			broken, why = ruleNearest, fmt.Sprintf("%v came later", lastTouch)
		default:
			broken, why = ruleExpiryTime, fmt.Sprintf("%v came later", lastTouch)
		}
	}
	return broken, why
}

// lastTouch returns the last touch that a read must reflect. A touch that repeats an expiry may have written nothing,
// so it does not bring the replica of a nearest read up to date.
func (r *registers) lastTouch(all []access, read access) access {
	last := access{call: -forever}
	for _, a := range slices.Backward(all) {
		if !read.hasExpiry || a.kind != touched || a.call <= last.call || !r.precedes(a, read) {
			continue
		}
		repeated := func(b access) bool {
			return b != a && (b.kind == wrote || b.kind == touched) && b.call <= a.ret && r.sameExpiry(a, b)
		}
		if read.kind != readNearest || !slices.ContainsFunc(all, repeated) {
			last = a
		}
	}
	return last
}

// explainsExpiry reports whether w, or a touch of its value, may have set a read's expiry since the given time.
func (r *registers) explainsExpiry(all []access, w, read access, since time.Duration) bool {
	if r.sameExpiry(w, read) && endOf(all, w) >= since {
		return true
	}
	return slices.ContainsFunc(all, func(a access) bool {
		inTime := a.call <= read.ret && (a.fate == rig.Unknown || a.ret >= max(w.call, since))
		return a.kind == touched && inTime && r.sameExpiry(a, read)
	})
}

func (r *registers) sameExpiry(a, b access) bool {
	slack := expirySlack + 2*r.clockError // one node's clock sets the time, and another's shows it
	return a.expiry.from <= b.expiry.to+slack && b.expiry.from <= a.expiry.to+slack
}

func (a attributes) String() (text string) {
	if a.hasFlags {
		text = fmt.Sprintf(" [flags %d]", a.flags)
	}
	switch {
	case !a.hasExpiry:
		return text
	case a.expiry == noExpiry:
		return text + " [no expiry]"
	}
	return text + fmt.Sprintf(" [expiry at %.0f to %.0f s]", a.expiry.from.Seconds(), a.expiry.to.Seconds())
}
