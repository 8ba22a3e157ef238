package backupctl

import (
	"cmp"
	"context"
	"time"

	"kai/backup"
)

// RecordVerify stores the outcome of Verify in the bucket, where the nodes find it for the console. named is the
// snapshot that the user asked for, and failure the error of Verify or the damage that it found.
func (c Controller) RecordVerify(ctx context.Context, named string, readData bool, result Verification, failure error) {
	if ctx.Err() != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	if c.isMistake(ctx, named, failure) {
		return
	}
	v := backup.Verified{
		At: time.Now().UTC(), Snapshot: cmp.Or(result.Snapshot, named), ReadData: readData, Records: result.Records,
	}
	if failure != nil {
		v.Error = failure.Error()
	}
	if err := backup.RecordVerified(ctx, c.Bucket.Unlimited(), v); err != nil {
		c.Progress.Notef("warning: the console will not show this check, because its result cannot be stored: %v", err)
	}
}
