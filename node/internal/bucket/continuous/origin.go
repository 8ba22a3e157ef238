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
	f, err := registrationOf(ctx, p.bucket, p.Cluster)
	if f == nil {
		return err
	}
	var founding ring.Founding
	if err := json.Unmarshal(f.Founding, &founding); err != nil {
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

// registrationOf returns nil for a cluster that is not registered. The newest generation, which a recovery needs, is
// found whatever else is damaged.
func registrationOf(ctx context.Context, b *backup.Bucket, cluster string) (*backup.Founded, error) {
	if f, err := backup.NewestRegistration(ctx, b, cluster); err == nil && f != nil && f.Cluster == cluster {
		return f, nil
	}
	all, err := backup.Registrations(ctx, b)
	i := slices.IndexFunc(all, func(f backup.Founded) bool { return f.Cluster == cluster })
	if err != nil || i < 0 {
		return nil, err
	}
	return &all[i], nil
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
