package continuous

import (
	"context"
	"fmt"
	"slices"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
)

// audit checks, when it is due, that the objects which this node wrote since the newest snapshot are still in the
// bucket. If one is not, the next round uploads everything that changed since that snapshot. In a large
// cluster, an audit covers some of the objects, and the next one continues there.
func (l *Log) audit(ctx context.Context, base time.Time) error {
	l.written = slices.DeleteFunc(l.written, func(o backup.LogObject) bool { return o.Time.Before(base) })
	l.written = l.written[max(0, len(l.written)-maxAudited):]
	if len(l.written) == 0 || time.Since(l.audited) < l.o.Heartbeat {
		return nil
	}
	l.audited = time.Now()
	b, err := l.o.Bucket(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, auditTimeout)
	defer cancel()
	from := max(0, slices.IndexFunc(l.written, func(o backup.LogObject) bool { return o.Name == l.auditNext }))
	name, checked, err := backup.FindLost(ctx, b, l.o.Cluster, l.written[from:])
	if name == "" {
		l.auditNext = l.written[(from+checked)%len(l.written)].Name
		return err
	}
	l.written = nil
	for p := range ring.Partition(l.o.Partitions) {
		l.lost[p] = true
	}
	return fmt.Errorf("%s was deleted or truncated, so the changes since the newest snapshot are uploaded again; "+
		"check the bucket's lifecycle rules and who can write to it", name)
}

const (
	auditTimeout = 30 * time.Second
	// maxAudited bounds the memory and the requests of audits while snapshots fail.
	maxAudited = 10_000
)
