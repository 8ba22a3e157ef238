package archive

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"
	"time"

	"kai/backup"
)

// fallbackScrubPeriod applies to ReadBackDue if snapshots do not scrub.
const fallbackScrubPeriod = 7 * 24 * time.Hour

// ReadBack reads the packs that a complete snapshot reuses, least recently verified first, until ctx ends. It begins
// with the partitions whose turn is 0, and ignores the rate limits. It reports whether any pack is damaged or missing;
// another snapshot then uploads those records again.
func (a *Archiver) ReadBack(ctx context.Context, name string, turn func(partition int) time.Duration) (damaged bool) {
	done, err := a.readBack(ctx, name, turn, false)
	return a.reportReadBack(ctx, name, done, err)
}

// ReadBackDue is ReadBack for the packs whose time in the scrub period lies between the snapshot's parent and itself.
// Successive snapshots thus read each pack once a period, however many they are.
func (a *Archiver) ReadBackDue(ctx context.Context, name string, turn func(int) time.Duration) (damaged bool) {
	done, err := a.readBack(ctx, name, turn, true)
	return a.reportReadBack(ctx, name, done, err)
}

func (a *Archiver) reportReadBack(
	ctx context.Context, name string, done backup.ReadBackResult, err error,
) (damaged bool) {
	a.counters.scrubbed.Add(uint64(done.Bytes))
	switch {
	case done.Damaged > 0:
		a.o.Logger.Warn("packs of the snapshot are missing or damaged; uploading their records again",
			"snapshot", name, "packs", done.Damaged)
	case err != nil && ctx.Err() == nil:
		a.o.Logger.Warn("cannot read the snapshot back", "snapshot", name, "error", err)
	case done.Read+done.Unread > 0:
		a.o.Logger.Info("snapshot read back", "snapshot", name, "packs", done.Read, "bytes", done.Bytes,
			"packs_left", done.Unread)
	}
	return done.Damaged > 0
}

func (a *Archiver) readBack(
	ctx context.Context, name string, turn func(int) time.Duration, onlyDue bool,
) (done backup.ReadBackResult, err error) {
	b, err := a.o.Bucket(ctx)
	if err != nil {
		return done, err
	}
	b = b.Unlimited()
	m, err := backup.Open(ctx, b, name)
	if err != nil {
		return done, err
	}
	if onlyDue && m.Parent != "" {
		if parent, err := backup.Open(ctx, b, m.Parent); err == nil { // otherwise all are due
			m = withDuePacks(m, parent.Cut, cmp.Or(a.o.ScrubPeriod, fallbackScrubPeriod))
		}
		if len(m.Packs()) == 0 {
			return done, nil
		}
	}
	return backup.ReadBack(ctx, b, m, backup.ReadBackOptions{
		Node: string(a.o.Self), ScrubPeriod: a.o.ScrubPeriod, Own: func(p int) bool { return turn(p) == 0 },
	})
}

// withDuePacks returns a copy of m that names only the packs which have become due after since. A pack's ID selects its
// time within the period, as in the scrub of package backup.
func withDuePacks(m *backup.Manifest, since time.Time, period time.Duration) *backup.Manifest {
	due := *m
	due.Entries = slices.Clone(m.Entries)
	for i, e := range due.Entries {
		due.Entries[i].Packs = slices.DeleteFunc(slices.Clone(e.Packs), func(p backup.Pack) bool {
			phase := time.Duration(binary.BigEndian.Uint64(p.ID[:]) % uint64(period))
			return !m.Cut.Add(phase).Truncate(period).Add(-phase).After(since)
		})
	}
	return &due
}
