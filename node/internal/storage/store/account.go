package store

import (
	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// account follows the tally of one partition while the store runs.
type account struct {
	// staged holds after the last entry that was staged. It and bulk are guarded by appender.mu.
	staged balance
	// bulk counts the changes under way that bypass the log.
	bulk int
	// setAside says that blocks were given up since the last DiscardDamage. It is guarded by appender.mu.
	setAside bool
	// published holds after the last entry that is visible. It and walks are guarded by Store.liveMu.
	published balance
	walks     []*walk
}

// balance is a tally, and the number of times that it has changed other than by a write with a known effect. Two sums
// can be compared only at the same revision.
type balance struct {
	tally
	revision uint32
}

func (b *balance) revise(flags tallyFlags) {
	b.flags = flags
	b.revision++
}

// openAccounts starts from the tallies at the end of the replayed log.
func (ap *appender) openAccounts(all *tallies) {
	ap.accounts, ap.rest = make(map[ring.Partition]*account, len(all.of)), all.rest
	for p, from := range all.of {
		ap.accounts[p] = &account{staged: balance{tally: from}, published: balance{tally: from}}
	}
}

// account returns the account of p. The appender is locked.
func (ap *appender) account(p ring.Partition) *account {
	indexed := p < ring.Partition(len(ap.indexed))
	if indexed && ap.indexed[p] != nil {
		return ap.indexed[p]
	}
	a := ap.accounts[p]
	if a == nil {
		a = &account{staged: balance{tally: ap.rest}, published: balance{tally: ap.rest}}
		ap.accounts[p] = a
	}
	if indexed {
		ap.indexed[p] = a
	}
	return a
}

// effect is what a log entry does to its partition's sum.
type effect struct {
	change uint64
	known  bool
}

// effectOf returns the effect of a record or a purge, if its writer says what it replaces.
func effectOf(e *entry, done Completion) effect {
	before, known := replacedBy(done)
	if !known || e.hash != ring.Hash(e.key) { // the entry gives up its hash, so that must follow from its key
		return effect{}
	}
	change := -message.Term(e.hash, before)
	if e.kind == kindRecord {
		change += message.Term(e.hash, record.PeekBallot(e.value))
	}
	return effect{change, known}
}

// book moves the account of e's partition past e, which is about to be staged, and gives e the new tally. The appender
// is locked.
func (ap *appender) book(e *entry, fx effect) *account {
	a := ap.account(e.p)
	if e.kind == kindMeta {
		fx = ap.named.book(e)
	}
	if b := &a.staged; fx.known {
		b.sum += fx.change
		e.sum, e.flags = b.sum, b.flags|tallied
	} else {
		b.revise(b.flags &^ exact)
	}
	return a
}

// publishBalances makes the tallies of a batch visible. The caller holds liveMu.
func (s *Store) publishBalances(b *batch) {
	for i := range b.items {
		it := &b.items[i]
		a := it.account
		for _, w := range a.walks {
			w.written(s.window.at(it.ref).key, it.balance.sum-a.published.sum)
		}
		a.published = it.balance
	}
}

// tallyName is the named value whose entries only carry the tally of the partition that they name.
const tallyName = "store/tally"

// logTally stages an entry with p's tally as it is now.
func (s *Store) logTally(p ring.Partition, done Completion) {
	e := metaEntry(tallyName, checksumMeta(tallyName, nil))
	e.p = p
	s.stage(e, done)
}

// syncTally is logTally, and returns when the entry is durable and visible.
func (s *Store) syncTally(p ring.Partition) error {
	done := make(outcome, 1)
	s.logTally(p, done)
	return s.await(done)
}

// unawaited is the Completion of an entry that the next check of its partition repeats if it is refused.
type unawaited struct{}

func (unawaited) Committed(error) {}

// await returns the result of a write, or ErrClosed if the store is aborted first.
func (s *Store) await(done outcome) error {
	select {
	case err := <-done:
		return err
	case <-s.abort:
		return ErrClosed
	}
}

// Tally returns the sum of message.Term over the records that were written to p. It is exact unless a change had an
// unknown effect, or the partition is damaged.
func (s *Store) Tally(p ring.Partition) (sum uint64, isExact bool) {
	s.appender.mu.Lock()
	defer s.appender.mu.Unlock()
	t := s.appender.rest
	if a := s.appender.accounts[p]; a != nil {
		t = a.staged.tally
	}
	return t.sum, t.is(exact) && !t.is(damaged)
}

// amendAccount calls change with the account of p, under the appender's lock.
func (s *Store) amendAccount(p ring.Partition, change func(*account)) {
	s.appender.mu.Lock()
	defer s.appender.mu.Unlock()
	change(s.appender.account(p))
}

// bulkChange alters the records of a partition without log entries for them. The tally is not exact meanwhile, on the
// disk either, so that a crash at any point raises no false alarm.
type bulkChange struct {
	s              *Store
	p              ring.Partition
	before, during balance
}

// beginBulk stages the start of a bulkChange, and with wait returns when that is durable. The caller ends the change,
// also after an error.
func (s *Store) beginBulk(p ring.Partition, wait bool) (*bulkChange, error) {
	c, done := &bulkChange{s: s, p: p}, make(outcome, 1)
	s.amendAccount(p, func(a *account) {
		c.before = a.staged
		a.staged.revise(a.staged.flags &^ exact)
		c.during = a.staged
		a.bulk++
	})
	if s.logTally(p, done); wait || len(done) > 0 { // a refusal comes at once
		return c, s.await(done)
	}
	return c, nil
}

// end makes the tally exact again if it was, and if the effect of the change is known.
func (c *bulkChange) end(fx effect) {
	c.s.amendAccount(c.p, func(a *account) {
		flags := a.staged.flags
		if fx.known && a.staged.revision == c.during.revision {
			a.staged.sum += fx.change
			flags |= c.before.flags & exact
		}
		a.staged.revise(flags)
		a.bulk--
	})
	c.s.logTally(c.p, unawaited{})
}
