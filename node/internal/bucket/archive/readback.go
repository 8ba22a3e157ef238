package archive

import (
	"context"
	"time"

	"kai/backup"
)

// ReadBack reads the packs that a complete snapshot reuses, least recently verified first, until ctx ends. It begins
// with the partitions whose turn is 0, and ignores the rate limits. It reports whether any pack is damaged or missing;
// another snapshot then uploads those records again.
func (a *Archiver) ReadBack(ctx context.Context, name string, turn func(partition int) time.Duration) (damaged bool) {
	done, err := a.readBack(ctx, name, turn)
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
	ctx context.Context, name string, turn func(int) time.Duration,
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
	return backup.ReadBack(ctx, b, m, backup.ReadBackOptions{
		Node: string(a.o.Self), ScrubPeriod: a.o.ScrubPeriod, Own: func(p int) bool { return turn(p) == 0 },
	})
}
