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

// recordTimeout bounds the attempt to record a check, whose failure may be that of the bucket.
const recordTimeout = 30 * time.Second

// RecordDrill stores the outcome of Drill in the bucket, where the nodes find it for their status and metrics.
// named is the snapshot that the user asked for. A drill that was interrupted or could not start is not recorded.
func (c Controller) RecordDrill(ctx context.Context, named string, result DrillResult, failure error) {
	d := backup.Drill{At: time.Now().UTC(), Snapshot: cmp.Or(result.Snapshot, named), Records: result.Compared}
	switch {
	case failure != nil:
		d.Error = withoutKeys(failure)
	case result.Different > 0:
		d.Error = fmt.Sprintf("%d of %d keys differ after the restore", result.Different, result.Compared)
	}
	err := c.record(ctx, named, failure, func(ctx context.Context) error {
		return backup.RecordDrill(ctx, c.Bucket.Unlimited(), d)
	})
	if err != nil {
		c.Progress.Notef("warning: kai status will not show this drill, because its result cannot be stored: %v", err)
	}
}

// RecordVerify stores the outcome of Verify in the bucket, where the nodes find it for the console. named is the
// snapshot that the user asked for, and failure the error of Verify or the damage that it found.
func (c Controller) RecordVerify(ctx context.Context, named string, readData bool, result Verification, failure error) {
	v := backup.Verified{
		At: time.Now().UTC(), Snapshot: cmp.Or(result.Snapshot, named), ReadData: readData, Records: result.Records,
	}
	if failure != nil {
		v.Error = failure.Error()
	}
	err := c.record(ctx, named, failure, func(ctx context.Context) error {
		return backup.RecordVerified(ctx, c.Bucket.Unlimited(), v)
	})
	if err != nil {
		c.Progress.Notef("warning: the console will not show this check, because its result cannot be stored: %v", err)
	}
}

var quotedKey = regexp.MustCompile(`\bkey "(?:[^"\\]|\\.)*"`)

// withoutKeys returns the text of err without the keys that it quotes. A recorded result is not encrypted, and nodes
// show it to callers who may not see keys.
func withoutKeys(err error) string { return quotedKey.ReplaceAllString(err.Error(), "a key") }

// lacksKey reports whether a command's KAI_BACKUP_KEY is not the one that the backup was written with.
func lacksKey(err error) bool {
	return errors.Is(err, backup.ErrKey) || errors.Is(err, backup.ErrUnauthenticated)
}

// record calls store unless the check was interrupted or failed because of its arguments or its environment, which
// says nothing about the backups.
func (c Controller) record(ctx context.Context, named string, failure error, store func(context.Context) error) error {
	if ctx.Err() != nil || errors.As(failure, new(*UsageError)) || errors.As(failure, new(notStarted)) ||
		lacksKey(failure) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	if failure != nil && named != "" {
		if found, err := backup.IsComplete(ctx, c.Bucket, backup.BaseOf(named)); err == nil && !found {
			return nil
		}
	}
	return store(ctx)
}
