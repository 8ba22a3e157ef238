package record

// Cause says why an operation is Unavailable, in the cases that the caller of a session must act on. A Cause arises on
// the client's own node and is never sent to a peer.
type Cause uint8

const (
	// Deferred asks for the operation to be executed again once the replies before it are written.
	Deferred Cause = iota + 1
	// Overloaded refuses an operation that waited in vain for admission.
	Overloaded
	// NoMemory refuses an operation whose key holds more than the session may read. Result.Number estimates the size.
	NoMemory
	// NoQuorum refuses an operation before its deadline, because no coordinator can reach a quorum now.
	NoQuorum
	// Overtaken refuses a set or delete whose client has closed, because a write that arrived later has replaced or
	// deleted the value. It says nothing about the operations behind it.
	Overtaken
	// Unread refuses a set that would replace a value which its client may have taken for absent.
	Unread
)

// OfOneKey reports whether c concerns only the value of one key, and so is no sign of trouble.
func (c Cause) OfOneKey() bool { return c == Overtaken || c == Unread }

var causeDetails = [...]string{
	Deferred: "deferred", Overloaded: "overloaded; retry later", NoMemory: "no memory for the value",
	NoQuorum:  "no replica of the partition can be reached",
	Overtaken: "a newer write has overtaken this one",
	Unread:    "a read of this key has just failed, and it has a value; get it on this connection first",
}

// Result returns the Unavailable result of c, with the text that clients see.
func (c Cause) Result() Result { return Result{Status: Unavailable, Cause: c, Detail: causeDetails[c]} }
