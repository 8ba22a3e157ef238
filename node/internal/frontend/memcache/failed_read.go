package memcache

import (
	"time"

	"kai/node/record"
)

// ReadGuard knows the keys whose reads have just failed, on any node. Many libraries report a failed read as a miss,
// and their applications then store a new value over the real one. A set of such a key therefore runs as an add, and is
// refused if that finds a value. Clients are the IDs of connections, and user is "" without a login.
type ReadGuard interface {
	// Failed protects a key. Announce must follow before the client can learn of the failure.
	Failed(user string, key []byte)
	// Dropped is Failed for a read that a stop has answered with a reset. Its client must connect again, so the key is
	// protected only from connections that are opened afterwards.
	Dropped(user string, key []byte)
	// Announce waits briefly for the other nodes to hear of the failures. It reports whether this node is cut off from
	// nodes that may accept writes without having heard.
	Announce() (cutOff bool)
	// Active reports whether any key may be protected. Only then must Succeeded follow each successful read.
	Active() bool
	Succeeded(client int, user string, key []byte)
	// Protects reports whether the client, which has connected at opened by clock.Now, may only create the key. It may
	// wait briefly.
	Protects(client int, opened time.Duration, user string, key []byte) bool
}

// guarded reports whether the ReadGuard applies to the connection. Kai's own commands never take an error for a miss,
// and a user who cannot write must not be able to hold up the writes of others.
func (c *conn) guarded() bool {
	return c.server.opt.ReadGuard != nil && !c.uses.quorumReads && (c.restricted == nil || !c.restricted.ReadOnly)
}

// mayOnlyCreate reports whether a set of key may rest on a failed read.
func (c *conn) mayOnlyCreate(key []byte) bool {
	opened := time.Duration(c.profile.opened)
	return c.guarded() && c.server.opt.ReadGuard.Protects(c.profile.id, opened, c.userName(), key)
}

func (c *conn) userName() string {
	if c.access == nil || c.access.login.User == nil {
		return ""
	}
	return c.access.login.User.Name
}

func retrieves(op *record.Op) bool { return op.Kind == record.Get || op.Kind == record.GetAndTouch }

// inRetrieval reports whether e is a key of a text retrieval, which fails as a whole.
func (e *entry) inRetrieval() bool { return e.form == formValue || e.form == formValueCAS }

func decided(res *record.Result) bool {
	return res.Status == record.Found || res.Status == record.NotFound
}

// guardGroup reports the reads of a group to the ReadGuard, and refuses the protected sets that have found a value.
func (c *conn) guardGroup(b *batch) {
	guard := c.server.opt.ReadGuard
	entries, ops, results := b.group()
	active, failed := guard.Active(), c.uses.failedMultiGet
	for i := range results {
		switch {
		case entries[i].onlyCreates && results[i].Status == record.NotStored:
			results[i] = record.Unread.Result()
		case !retrieves(&ops[i]):
		case !decided(&results[i]):
			failed = true
		case active:
			guard.Succeeded(c.profile.id, c.userName(), ops[i].Key)
		}
	}
	if failed {
		c.noteFailedReads(b)
	}
}

// noteFailedReads protects the keys of the group's failed reads.
//
//go:noinline
func (c *conn) noteFailedReads(b *batch) {
	entries, ops, results := b.group()
	lost := c.uses.failedMultiGet // the client will not see the replies from here on
	for i := 0; i < len(results); i++ {
		e := &entries[i]
		if retrieves(&ops[i]) && (lost || !decided(&results[i])) {
			if e.inRetrieval() {
				i += c.noteFailedRetrieval(len(c.entries)-len(b.entries)+i, len(c.ops)-len(b.ops)+i)
			} else {
				c.noteKey(ops[i].Key)
			}
			c.uses.failedMultiGet = e.form == formBinary && e.quiet
			lost = c.uses.failedMultiGet || c.closesOnError()
		}
	}
	if !c.server.opt.ReadGuard.Announce() || c.socket.writeErr != nil {
		return
	}
	// libmemcached connects anew after a server's error, and would reach a node that has not heard. It keeps its
	// connection after a CLIENT_ERROR. The binary protocol has no such status, but there a reset is reported as an
	// error; libmemcached sends only the retrievals that repeat their key.
	for i := range results {
		e := &entries[i]
		e.cutOff = ops[i].Kind == record.Get && results[i].Status == record.Unavailable &&
			(e.inRetrieval() || e.form == formBinary && binaryCommands[e.request.opcode].withKey)
	}
}

// noteFailedRetrieval protects all keys of the text retrieval that c.entries[at] and c.ops[op] belong to, because its
// client may get none of their values. It returns how many of them follow in the batch.
func (c *conn) noteFailedRetrieval(at, op int) (following int) {
	from, to := at, at
	for from > 0 && !c.entries[from].first {
		from--
	}
	for to+1 < len(c.entries) && !c.entries[to].last && c.entries[to+1].inRetrieval() && !c.entries[to+1].first {
		to++
	}
	for _, read := range c.ops[op-(at-from) : op+(to-at)+1] {
		c.noteKey(read.Key)
	}
	if !c.entries[from].first {
		c.noteKeys(c.resumed)
	}
	if !c.entries[to].last {
		c.noteUnaskedKeys()
	}
	return to - at
}

// noteUnaskedKeys protects the keys that the current retrieval has yet to ask for.
func (c *conn) noteUnaskedKeys() {
	for i, keys := 0, c.get.keys; keys != nil; i++ {
		c.noteKeys(keys)
		keys = c.chunkAt(i)
	}
}

func (c *conn) noteKey(key []byte) {
	if guard := c.server.opt.ReadGuard; c.phase.state == stateAborted && c.ownerEnds() {
		guard.Dropped(c.userName(), key)
	} else {
		guard.Failed(c.userName(), key)
	}
}

func (c *conn) noteKeys(keys []byte) {
	for key, more := word(keys); len(key) > 0; key, more = word(more) {
		c.noteKey(key)
	}
}

// noteRefusedRead protects the keys of a read that was refused before it entered the batch.
func (c *conn) noteRefusedRead(op *record.Op, e *entry) {
	if !retrieves(op) || !c.guarded() {
		return
	}
	c.noteKey(op.Key)
	if e.inRetrieval() {
		c.noteKeys(c.get.all)
		c.noteUnaskedKeys()
	}
	c.server.opt.ReadGuard.Announce()
}

// noteDroppedReads protects the keys of the reads that the end of the connection leaves without a reply, unless the
// client has ended it.
func (c *conn) noteDroppedReads(ops []record.Op) {
	if !c.guarded() || c.socket.writeErr != nil {
		return
	}
	failed := false
	for i := range ops {
		if retrieves(&ops[i]) {
			c.noteKey(ops[i].Key)
			failed = true
		}
	}
	if failed {
		if c.get.active {
			c.noteUnaskedKeys()
		}
		c.server.opt.ReadGuard.Announce()
	}
}

// appendFailedRead appends the error line of a text retrieval.
func appendFailedRead(dst []byte, e *entry, res *record.Result) []byte {
	if e.cutOff {
		return appendDetail(dst, "CLIENT_ERROR unavailable (not applied)", res.Detail)
	}
	return appendStatus(dst, res)
}
