package node

import (
	"context"
	"fmt"

	"kai/backup"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/host/config"
	"kai/node/internal/member"
)

// OpenBucket opens the bucket at url with c's key and rate limits. With create, a missing directory is created.
// The caller closes the bucket.
func OpenBucket(ctx context.Context, c Config, url string, create bool) (*backup.Bucket, error) {
	if err := config.CheckBucketURL(url); err != nil {
		return nil, fmt.Errorf("%s %w", config.MaskBucketURL(url), err)
	}
	c.BackupURL = url
	return archive.Open(ctx, member.BucketOptions(c), create)
}
