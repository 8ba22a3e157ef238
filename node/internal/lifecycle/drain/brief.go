package drain

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// KAI_DRAIN_TIMEOUT=0 is for disks that outlive their nodes, where a restart should move no data. A node cannot tell a
// restart from a scale to zero, so with KAI_HIBERNATE its stop is brief instead of immediate. It hands partitions over
// only to keep their quorum, and takes a snapshot only if a hibernation needs one.

const (
	// briefTimeout is the drain timeout of a brief stop. The Helm chart's grace period is 120 s.
	briefTimeout = 100 * time.Second
	// briefBucketWait is how long a brief stop waits for a bucket that fails.
	briefBucketWait = 3 * time.Second
	// briefAttempts is how often it tries a step that keeps failing, as the snapshot of a damaged partition does.
	briefAttempts = 5
)

var errBucketFails = errors.New("the bucket fails")

// awaitBucket retries the first requests of a hibernation until ctx ends. A brief stop gives up with errBucketFails.
func (s *stop) awaitBucket(ctx context.Context, requests func(context.Context) error) error {
	limited := ctx
	if s.brief {
		var cancel context.CancelFunc
		limited, cancel = context.WithTimeout(ctx, briefBucketWait)
		defer cancel()
	}
	err := s.retry(limited, "cannot begin the hibernation; retrying", func() error { return requests(limited) })
	if err != nil && ctx.Err() == nil {
		return fmt.Errorf("%w: %w", errBucketFails, err)
	}
	return err
}
