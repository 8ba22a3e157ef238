package memcache

import (
	"bytes"
	"time"

	"kai/node/record"
)

// At its storage limit, a user may run whatever cannot add to the stored bytes. A write of a whole value is compared
// with the value that a read finds just before. The two are not atomic, and need not be: whatever happens between them,
// the write leaves the key no larger than it has been. Two kinds of growth are allowed, and both are bounded. A counter
// may gain digits, up to 20, and a user may hold users.MaxLocks locks, without which PHP opens no session.

const (
	lineUserStorage = notApplied + "the user has reached its storage limit; delete keys or raise the limit\r\n"
	lineUnmeasured  = notApplied + "the user has reached its storage limit, and the key's present size cannot be " +
		"read; see kai doctor\r\n"

	// A lock has at most maxLockValue bytes, and expires within maxLockTime or has phpLock in its key. PHP gives its
	// lock the script's time limit as the expiry, and a script may have none.
	maxLockValue = 64
	maxLockTime  = time.Hour
	phpLock      = "lock."
	// lockTries is how many slots one lock tries before it is refused.
	lockTries = 8
)

// storageRefusal returns the line that refuses op to a user who is at its storage limit, or "".
func (c *conn) storageRefusal(op *record.Op, noreply bool) string {
	vivifies := op.Mode&record.Vivify != 0
	switch op.Kind {
	case record.AppendTo, record.Prepend:
		if len(op.Value) > 0 {
			return lineUserStorage
		}
		fallthrough
	case record.Get, record.GetAndTouch, record.Touch, record.Delete, record.Incr, record.Decr:
		if !vivifies {
			return ""
		}
	case record.Set, record.Add, record.Replace:
		if op.Expiry == expired {
			return ""
		}
	}
	switch status, size := c.measure(op.Key, noreply); {
	case status == record.Found && len(op.Value) <= size:
		return ""
	case status == record.NotFound && c.isLock(op) && c.allowLock(op.Key):
		return ""
	case status == record.Found || status == record.NotFound:
		return lineUserStorage
	}
	return lineUnmeasured
}

// isLock reports whether op creates a key only if that is absent, and looks like a lock.
func (c *conn) isLock(op *record.Op) bool {
	expiry := op.Expiry
	if op.Mode&record.Vivify != 0 {
		expiry = op.NewExpiry
	} else if op.Kind != record.Add {
		return false
	}
	brief := expiry != 0 && int64(expiry) <= c.server.opt.Now().Add(maxLockTime).Unix()
	return len(op.Value) <= maxLockValue && (brief || bytes.Contains(op.Key, []byte(phpLock)))
}

// allowLock looks for a slot whose lock is gone, and reports whether it has given one to key.
func (c *conn) allowLock(key []byte) bool {
	locks := &c.account.Locks
	for range lockTries {
		slot, earlier, ok := locks.Claim(c.server.opt.RequestTimeout)
		if !ok {
			break
		}
		if earlier != "" {
			if status, _ := c.measure([]byte(earlier), false); status != record.NotFound {
				continue
			}
		}
		locks.Assign(slot, key)
		c.endBatch() // so that the lock exists before its slot is claimed again, and before the next command is judged
		return true
	}
	return false
}

// measure reads the size of a key's value from a quorum. For a noreply command it retries as retryNoreply would. After
// a failure, the connection's reads fail at once for one request timeout, so that a pipeline does not wait for each.
func (c *conn) measure(key []byte, noreply bool) (status record.Status, size int) {
	a := c.access
	if a.measureFailedAt != 0 && monotonic()-a.measureFailedAt < int64(c.server.opt.RequestTimeout) {
		return record.Unavailable, 0
	}
	c.awaitStore()
	c.slot.resume() // the client is not the one that stalls
	if c.session == nil {
		c.openSession()
	}
	defer func(before bool) { c.uses.quorumReads = before }(c.uses.quorumReads)
	c.uses.quorumReads = true
	for began := time.Now(); ; time.Sleep(retryEvery) {
		results := make([]record.Result, 1)
		c.session.Execute([]record.Op{{Kind: record.Get, Key: key}}, results)
		status, size = results[0].Status, len(results[0].Value)
		c.session.Release()
		if status == record.Found || status == record.NotFound {
			return status, size
		}
		if !noreply || time.Since(began) >= retryFor || c.phase.late.Load() {
			a.measureFailedAt = monotonic()
			return status, 0
		}
	}
}
