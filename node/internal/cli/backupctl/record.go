package backupctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"time"

	"kai/backup"
)

// recordTimeout bounds the attempt to record a drill, whose failure may be that of the bucket.
const recordTimeout = 30 * time.Second

// RecordDrill stores the outcome of Drill in the bucket, where the nodes find it for their status and metrics.
// named is the snapshot that the user asked for. A drill that was interrupted or invalid is not recorded.
func (c Controller) RecordDrill(ctx context.Context, named string, result DrillResult, failure error) {
	if ctx.Err() != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	if c.isMistake(ctx, named, failure) {
		return
	}
	d := backup.Drill{At: time.Now().UTC(), Snapshot: cmp.Or(result.Snapshot, named), Records: result.Compared}
	switch {
	case failure != nil:
		d.Error = withoutKeys(failure)
	case result.Different > 0:
		d.Error = fmt.Sprintf("%d of %d keys differ after the restore", result.Different, result.Compared)
	}
	if err := backup.RecordDrill(ctx, c.Bucket.Unlimited(), d); err != nil {
		c.Progress.Notef("warning: kai status will not show this drill, because its result cannot be stored: %v", err)
	}
}

var quotedKey = regexp.MustCompile(`\bkey "(?:[^"\\]|\\.)*"`)

// withoutKeys returns the text of err without the keys that it quotes. A recorded result is not encrypted, and nodes
// show it to callers who may not see keys.
func withoutKeys(err error) string { return quotedKey.ReplaceAllString(err.Error(), "a key") }

// isMistake reports whether a check failed because of its arguments, which says nothing about the backups.
func (c Controller) isMistake(ctx context.Context, named string, failure error) bool {
	switch {
	case errors.As(failure, new(*UsageError)):
		return true
	case failure == nil || named == "":
		return false
	}
	found, err := backup.IsComplete(ctx, c.Bucket, named)
	return err == nil && !found
}
