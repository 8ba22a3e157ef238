package continuous

import (
	"context"
	"encoding/json"
	"slices"

	"kai/backup"
	"kai/node/internal/bucket/tail"
	"kai/node/ring"
)

// openOrigin finds the tail that lies between the base and the log, if the cluster has started from one.
func (p *Point) openOrigin(ctx context.Context) error {
	if p.Base.Cluster == p.Cluster {
		return nil
	}
	registered, err := backup.Registrations(ctx, p.bucket)
	i := slices.IndexFunc(registered, func(f backup.Founded) bool { return f.Cluster == p.Cluster })
	if err != nil || i < 0 {
		return err
	}
	var founding ring.Founding
	if err := json.Unmarshal(registered[i].Founding, &founding); err != nil {
		return err
	}
	if backup.BaseOf(founding.Snapshot) == p.Base.Snapshot {
		p.originName = founding.Snapshot
		if p.origin, err = tail.Open(ctx, p.bucket, founding.Snapshot); p.origin != nil {
			p.origin.MemoryBytes = p.MemoryBytes
		}
	}
	return err
}

// readStart is ReadBase for what the log extends: the base, and the tail that the cluster has started from.
func (p *Point) readStart(
	ctx context.Context, want func(int) bool, partial bool, sink backup.Sink,
) (done backup.Restored, err error) {
	base := func(ctx context.Context, want func(int) bool, sink backup.Sink) error {
		read, err := p.ReadBase(ctx, want, partial, sink)
		done.Partitions, done.Fetched = done.Partitions+read.Partitions, done.Fetched+read.Fetched
		done.Faults = append(done.Faults, read.Faults...)
		return err
	}
	err = p.origin.Over(ctx, base, p.Base.Partitions, want, sink)
	return done, err
}
