package generation

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"

	"gocloud.dev/blob"

	"kai/backup"
	"kai/node/internal/cluster"
)

// metaName is where a disk stores its progress, in decimal.
const metaName = "generation"

// owedMeta is where a disk stores the argument of OweClaim, in decimal. Releases up to 0.7.0 ignore it, and suspend for
// that hibernation again when they find it in the bucket.
const owedMeta = "owed claim"

// progress orders the states of a generation that is not sealed. It never falls in a bucket that keeps its objects.
// It is 0 before the registration, 2n while hibernation n is not complete, and 2n+1 once it is.
type progress uint64

func openBefore(hibernation uint32) progress { return 2 * progress(hibernation) }

func (s State) progress() progress {
	switch s.Phase {
	case Absent:
		return 0
	case Open:
		return openBefore(s.Hibernation)
	}
	return openBefore(s.Hibernation) + 1
}

// Memory is what a disk knows to be in its bucket. The zero value keeps that in memory only. It is safe for concurrent
// use.
type Memory struct {
	meta      cluster.Meta
	suspended func() (hibernation uint32, durable bool)
	// verified is the handle whose bucket had all of this when it was last read, and has not failed since. That says
	// nothing about the next handle, which may lead to the directory below a missing mount.
	verified atomic.Pointer[blob.Bucket]
	// unsaved is true if the disk has refused the last write of seen.
	unsaved atomic.Bool
	owed    atomic.Uint32 // see OweClaim

	mu   sync.Mutex
	seen progress
}

// LoadMemory reads a disk's Memory. suspended returns the hibernation for which the node is suspended, or 0. That is
// all that a disk of an earlier release knows about hibernations.
func LoadMemory(meta cluster.Meta, suspended func() (uint32, bool)) (*Memory, error) {
	seen, seenErr := loadNumber(meta, metaName)
	owed, err := loadNumber(meta, owedMeta)
	err = cmp.Or(seenErr, err)
	if err != nil {
		return nil, fmt.Errorf("cannot read what the data directory knows about its bucket: %w", err)
	}
	m := &Memory{meta: meta, suspended: suspended, seen: progress(seen)}
	m.owed.Store(uint32(owed))
	return m, nil
}

func loadNumber(meta cluster.Meta, name string) (uint64, error) {
	stored, err := meta.Meta(name)
	if err != nil || len(stored) == 0 {
		return 0, err
	}
	return strconv.ParseUint(string(stored), 10, 64)
}

// OweClaim records durably that the node ends a hibernation without the bucket, on an operator's word. Own.Read then
// claims that hibernation for the old disks as soon as it can, so that empty nodes do not resume from outdated data.
func (m *Memory) OweClaim(ctx context.Context, hibernation uint32) error {
	if err := cluster.PutMeta(ctx, m.meta, owedMeta, fmt.Append(nil, hibernation)); err != nil {
		return fmt.Errorf("cannot store the end of hibernation %d: %w", hibernation, err)
	}
	m.owed.Store(hibernation)
	m.Doubt()
	return nil
}

// owesClaim reports whether s has yet to decide the hibernation of OweClaim.
func (m *Memory) owesClaim(s State) bool {
	return (s.Phase == Open || s.Phase == Hibernated) && s.Hibernation == m.owed.Load()
}

// Doubt makes the next Own.Open read the generation first. Call it when the bucket has failed.
func (m *Memory) Doubt() { m.verified.Store(nil) }

// Registered records that this process has just found its new cluster in b, which is all that the disk knows.
func (m *Memory) Registered(b *backup.Bucket) { m.verified.Store(b.Bucket) }

func (m *Memory) known() progress {
	var hibernation uint32
	if m.suspended != nil {
		hibernation, _ = m.suspended()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return max(m.seen, openBefore(hibernation))
}

// remember does not wait for the disk, which may hang while the bucket is needed. The store commits in order, so p is
// durable before any later write, such as the end of a suspension.
func (m *Memory) remember(p progress) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if p <= m.seen && !m.unsaved.Swap(false) {
		return
	}
	if m.seen = max(m.seen, p); m.meta != nil {
		saved := cluster.CommitFunc(func(err error) { m.unsaved.Store(err != nil) })
		m.meta.PutMeta(metaName, strconv.AppendUint(nil, uint64(m.seen), 10), saved)
	}
}
