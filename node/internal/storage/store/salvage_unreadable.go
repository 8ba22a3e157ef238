package store

import (
	"errors"
	"slices"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/badgertable"
	"kai/node/internal/storage/medium"
)

// A sector that the disk cannot read may be sound, and nothing can keep a copy of it. So the store gives it up by
// itself only if the tallies show that no record needs it. Otherwise that is left to DiscardDamage.

// proofs spaces the attempts to show that, which hold back the applier. It is guarded by salvage.discarding.
type proofs struct {
	next  time.Time
	pause time.Duration
}

const maxProofPause = time.Hour

// due reports whether to make an attempt now. The pause doubles with each, and starts over after a long rest.
func (p *proofs) due() bool {
	if time.Now().Before(p.next) {
		return false
	}
	if time.Since(p.next) > maxProofPause {
		p.pause = 0
	}
	p.pause = min(max(2*p.pause, time.Second), maxProofPause)
	p.next = time.Now().Add(p.pause)
	return true
}

// unneeded reports whether the partitions, which are in ascending order, match their tallies without those parts of
// files. The caller holds salvage.discarding.
func (s *Store) unneeded(partitions []ring.Partition, parts []medium.Part) bool {
	if len(partitions) == 0 {
		return true
	}
	if s.opts.Disk != nil || !s.salvage.proofsOf(partitions[0]).due() {
		return false
	}
	s.applyMu.Lock()
	defer s.applyMu.Unlock()
	from, _ := tableRange(partitions[0], nil)
	_, to := tableRange(partitions[len(partitions)-1], nil)
	table, err := s.badger.OpenWithout(parts, from, to, spaceState)
	if err != nil {
		return false
	}
	o := newOffline(s.opts.Dir)
	defer o.Close()
	if o.table, o.without = table, parts; o.read(s.opts.BootID) != nil {
		return false
	}
	for _, p := range partitions {
		scan := o.Scan(p)
		for ; scan.Key() != nil; scan.Next() {
			if !s.blobs.keeps(scan.blobFile) { // the collector has moved the record, which does not change the tally
				return false
			}
		}
		if !o.tallies.get(p).is(exact) || scan.damage() != nil || o.Err() != nil {
			return false
		}
	}
	return true
}

func (v *salvage) proofsOf(p ring.Partition) *proofs {
	if v.proofs[p] == nil {
		v.proofs[p] = new(proofs)
	}
	return v.proofs[p]
}

// discardUnneeded empties the blocks of an error of the table that says that they are unreadable, if no record needs
// them. It returns any other error as it is. The caller holds salvage.discarding.
func (s *Store) discardUnneeded(err error) error {
	u, ok := errors.AsType[*badgertable.Unreadable](err)
	if !ok {
		return err
	}
	var partitions []ring.Partition
	for _, l := range u.Losses {
		if s.badger.MayLosePieces(l) { // no tally covers the bytes of a value
			return err
		}
		partitions = append(partitions, s.partitionsIn(l)...)
	}
	slices.Sort(partitions)
	if !s.unneeded(slices.Compact(partitions), u.Parts) {
		return err
	}
	return s.badger.DiscardUnneeded(u)
}

// verifyTable checks the table's files, for the daily check.
func (s *Store) verifyTable(pause func(took time.Duration) error) error {
	err := s.table.Verify(pause)
	if !errors.As(err, new(*badgertable.Unreadable)) {
		return err
	}
	s.salvage.discarding.Lock()
	defer s.salvage.discarding.Unlock()
	return s.discardUnneeded(err)
}
