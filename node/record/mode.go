package record

import "strconv"

// Marks are the recache state of the meta protocol. A record stores Stale and Claimed; a Result may have all four.
type Marks uint8

const (
	// Stale marks a value that was invalidated but is still served.
	Stale Marks = 1 << iota
	// Claimed marks a value that one client has been told to recompute.
	Claimed
	// Won reports that this operation set Claimed.
	Won
	// Created reports that this operation created the record because of Vivify.
	Created

	storedMarks = Stale | Claimed
)

// Mode holds the modifiers that the meta and binary protocols add to an operation.
type Mode uint16

const (
	// Describe asks for the value's expiry, and for the token and length that a mutation leaves.
	Describe Mode = 1 << iota
	// Compare makes AppendTo, Prepend, Incr, Decr and Delete fail with Exists unless the token is Op.CAS.
	Compare
	// Vivify makes GetAndTouch, AppendTo, Prepend, Incr and Decr create a missing key that expires at Op.NewExpiry.
	Vivify
	// Invalidate makes Delete mark the value Stale instead of removing it, and makes CompareAndSwap accept an older
	// token and store its value as Stale.
	Invalidate
	// Empty makes Delete replace the value with an empty one.
	Empty
	// SetExpiry makes Incr, Decr, an invalidating Delete and a claiming GetAndTouch apply Op.Expiry.
	SetExpiry
	// Claim makes GetAndTouch compete for the right to recompute a value that is new, Stale or about to expire.
	Claim
	// Recache makes a value that expires before Op.Delta (Unix seconds) count as about to expire.
	Recache
	// TouchFirst makes Recache judge the expiry that SetExpiry sets, not the previous one.
	TouchFirst

	allModes Mode = 1<<iota - 1
)

// Extended reports whether op uses a field beyond those of the classic commands.
// NewExpiry and Initial have no meaning without Vivify.
func (op *Op) Extended() bool { return op.Mode != 0 || op.Token != 0 || op.Marks != 0 }

// Valid reports whether this build knows op's kind, modes and marks.
func (op *Op) Valid() bool {
	return op.Kind.Valid() && op.Mode&^allModes == 0 && op.Marks&^storedMarks == 0
}

// ChoosesToken reports whether op may change a value without giving it the round's version as its token.
func (op *Op) ChoosesToken() bool { return op.Token != 0 || op.Mode&Empty != 0 }

// Replaced reports whether the operation that had this result invalidated the key's previous token.
func (res Result) Replaced() bool {
	return res.Status == Stored || res.Status == Counted || res.Status == Deleted || res.Marks&Created != 0
}

// WouldWin reports whether op, run as a Claim, would win against the state that a read returned as res.
func (op *Op) WouldWin(res *Result) bool {
	if res.Status == NotFound {
		return op.Mode&Vivify != 0
	}
	return res.Status == Found && op.wins(res.Marks, res.Expiry)
}

func (op *Op) wins(marks Marks, expiry uint32) bool {
	if op.Mode&TouchFirst != 0 {
		expiry = op.Expiry
	}
	expiring := op.Mode&Recache != 0 && expiry != 0 && uint64(expiry) < op.recacheBefore()
	return marks&Claimed == 0 && (marks&Stale != 0 || expiring)
}

// mismatch reports that Compare rejects r.
func (op *Op) mismatch(r *Record) bool { return op.Mode&Compare != 0 && r.CAS != op.CAS }

// claim is a GetAndTouch with Claim on a live record. The result describes the record as it was before.
func (op *Op) claim(r *Record) (res Result, changed bool) {
	res = op.read(r)
	if op.Kind == Touch { // the same, for a client that does not need the value
		res.Value = nil
	}
	if op.wins(r.Marks, r.Expiry) {
		r.Marks |= Claimed
		res.Marks |= Won
		changed = true
	}
	if op.Mode&SetExpiry != 0 && r.Expiry != op.Expiry {
		r.Expiry, changed = op.Expiry, true
	}
	return res, changed
}

// vivify creates the record that op did not find.
func (op *Op) vivify(r *Record, token Version) Result {
	res := Result{CAS: token, Marks: Created}
	switch op.Kind {
	case AppendTo, Prepend:
		r.put(op.Value, op.Flags, op.NewExpiry, token, 0)
		res.Status, res.Number = Stored, uint64(len(op.Value))
	case Incr, Decr:
		r.put(strconv.AppendUint(nil, op.Initial, 10), 0, op.NewExpiry, token, 0)
		res.Status, res.Number = Counted, op.Initial
	default:
		r.put(nil, 0, op.NewExpiry, token, Claimed)
		res.Status, res.Marks = Found, Created|Won
	}
	return res
}

// retire is a Delete that keeps the key: it empties the value, marks it Stale, or both.
func (op *Op) retire(r *Record, token Version) {
	if op.Mode&Empty != 0 {
		r.put(nil, op.Flags, op.Expiry, r.CAS, 0)
	}
	if op.Mode&Invalidate != 0 {
		r.Marks = Stale // without Claimed, so that there is a new winner
	}
	if op.Mode&SetExpiry != 0 {
		r.Expiry = op.Expiry
	}
	if op.Mode&Invalidate != 0 || op.Token != 0 { // memcached keeps the token of a value that is only emptied
		r.CAS = token
	}
}
