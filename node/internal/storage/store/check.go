package store

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/damage"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

const (
	// maxWalks bounds the walks of one partition. The oldest one is given up.
	maxWalks = 4
	// maxLateWrites bounds the writes that a walk remembers while a scan reads for it.
	maxLateWrites = 1024
)

// walk adds up the records of a partition across the scans that read it page by page, so that those count as one
// complete scan. It is guarded by Store.liveMu.
type walk struct {
	revision uint32
	// sum is that of the records up to the key upto. Writes to those keys keep it current.
	upto []byte
	sum  uint64
	// While a scan is reading, late collects the writes behind upto, which that scan does not see.
	reading bool
	late    []lateWrite
}

type lateWrite struct {
	key    []byte
	change uint64
}

// written notes a write that has become visible.
func (w *walk) written(key []byte, change uint64) {
	if bytes.Compare(key, w.upto) <= 0 {
		w.sum += change
	} else if w.reading && len(w.late) <= maxLateWrites {
		w.late = append(w.late, lateWrite{bytes.Clone(key), change})
	}
}

// check compares what one scan finds with its partition's tally.
type check struct {
	s       *Store
	p       ring.Partition
	account *account
	// at is the position of the log as of which the scan sees the partition, and expected is the balance there.
	at       position
	expected balance
	// walk is nil if the scan neither starts at the first key nor continues an earlier one.
	walk *walk
	// before is the sum of the records up to the key from, and found that of the records from there to last.
	before, found uint64
	from, last    []byte
}

func (s *Store) newCheck(p ring.Partition) check {
	c := check{s: s, p: p}
	s.amendAccount(p, func(a *account) { c.account = a })
	return c
}

// begin is called with liveMu held, at the instant at which the scan takes its view of the overlay.
func (c *check) begin(after []byte, at position) {
	a := c.account
	c.at, c.expected = at, a.published
	a.walks = slices.DeleteFunc(a.walks, func(w *walk) bool { return w.revision != c.expected.revision })
	if len(after) == 0 {
		c.walk = &walk{revision: c.expected.revision}
		a.walks = append(slices.Delete(a.walks, 0, max(0, len(a.walks)+1-maxWalks)), c.walk)
	} else {
		for _, w := range a.walks {
			// A page may end before the last record that its scan has seen.
			continues := !w.reading && bytes.Compare(after, w.upto) <= 0
			if continues && (c.walk == nil || bytes.Compare(w.upto, c.walk.upto) < 0) {
				c.walk = w
			}
		}
	}
	if w := c.walk; w != nil {
		w.reading, c.before, c.from = true, w.sum, w.upto
	}
}

// tableIsAhead reports whether the table may hold writes that are later than the scan's view of the overlay.
func (c *check) tableIsAhead() bool {
	c.s.liveMu.Lock()
	defer c.s.liveMu.Unlock()
	return c.at.less(c.s.applying)
}

// add counts a record that the scan has found.
func (c *check) add(key, head []byte) {
	if c.walk != nil && bytes.Compare(key, c.from) > 0 {
		c.found += message.Term(ring.Hash(key), record.PeekBallot(head))
		c.last = append(c.last[:0], key...)
	}
}

// pause ends a scan that has not reached the end of the partition. A later one may continue its walk.
func (c *check) pause() {
	w := c.walk
	if w == nil {
		return
	}
	c.s.liveMu.Lock()
	defer c.s.liveMu.Unlock()
	if c.last != nil {
		w.upto, w.sum = c.last, w.sum+c.found
	}
	if len(w.late) > maxLateWrites || w.upto == nil {
		c.endWalk()
		return
	}
	late := w.late
	w.reading, w.late = false, nil
	for _, write := range late {
		w.written(write.key, write.change)
	}
}

// abandon has the scan count for nothing.
func (c *check) abandon() {
	c.s.liveMu.Lock()
	defer c.s.liveMu.Unlock()
	c.endWalk()
}

func (c *check) endWalk() {
	c.account.walks = slices.DeleteFunc(c.account.walks, func(w *walk) bool { return w == c.walk })
	c.walk = nil
}

// errInconclusive means that the partition has changed in a way that makes a scan's sum meaningless.
var errInconclusive = errors.New("store: the partition has changed during its check")

// conclude ends a scan that has reached the end of the partition. With accept, what the scan has found becomes the
// tally. Otherwise it does so only if the tally was not exact. The error wraps damage.ErrLost if records are missing.
func (c *check) conclude(accept bool) error {
	c.s.liveMu.Lock()
	complete, logged := c.walk != nil, c.account.published.revision
	c.endWalk()
	c.s.liveMu.Unlock()

	var before, after balance
	found := c.before + c.found
	c.s.amendAccount(c.p, func(a *account) {
		b := &a.staged
		complete = complete && a.bulk == 0 && b.revision == c.expected.revision
		if accept && a.setAside { // the repair may have overlooked what those blocks held
			complete = false
		}
		switch before = *b; {
		case !complete:
		case accept, !b.is(exact) && !b.is(lost):
			b.sum += found - c.expected.sum
			b.revise(exact)
		case found != c.expected.sum && !b.is(lost):
			b.revise(exact | lost)
		case found == c.expected.sum && b.is(exact) && b.is(damaged):
			b.revise(exact)
		}
		after = *b
	})
	if after.revision != logged {
		c.s.logTally(c.p, unawaited{})
	}
	switch {
	case accept && !complete:
		return errInconclusive
	case !after.is(damaged):
		return nil
	case after.is(lost) && !before.is(lost):
		c.s.reportLoss(c.p, errors.New("its records differ from those that were written"))
	}
	return fmt.Errorf("store: scan partition %d: %w", c.p, damage.ErrLost)
}
