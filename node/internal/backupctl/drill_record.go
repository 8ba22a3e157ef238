package backupctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"kai/backup"
)

// recordTimeout bounds the attempt to record a drill, whose failure may be that of the bucket.
const recordTimeout = 30 * time.Second

// RecordDrill stores the outcome of Drill in the bucket, where the nodes find it for their status and metrics.
// named is the snapshot that the user asked for. A drill that was interrupted or invalid is not recorded.
func (c Controller) RecordDrill(ctx context.Context, named string, result DrillResult, failure error) {
	if ctx.Err() != nil || errors.As(failure, new(*UsageError)) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	d := backup.Drill{At: time.Now().UTC(), Snapshot: cmp.Or(result.Snapshot, named), Records: result.Compared}
	switch {
	case failure != nil:
		if named != "" {
			if found, err := backup.IsComplete(ctx, c.Bucket, named); err == nil && !found {
				return // a mistyped name says nothing about the backups
			}
		}
		d.Error = failure.Error()
	case result.Different > 0:
		d.Error = fmt.Sprintf("%d of %d keys differ after the restore", result.Different, result.Compared)
	}
	if err := backup.RecordDrill(ctx, c.Bucket.Unlimited(), d); err != nil {
		c.Progress.Notef("warning: kai status will not show this drill, because its result cannot be stored: %v", err)
	}
}
