package backup

import (
	"context"
	"fmt"

	"gocloud.dev/blob"
	"gocloud.dev/gcerrors"
)

// Probe checks that the bucket can be written, read and listed, with one request each. Its write is conditional on an
// object that every cluster's bucket has, so it changes nothing.
func Probe(ctx context.Context, b *Bucket) error {
	err := writeConditional(ctx, b)
	if err != nil && gcerrors.Code(err) != gcerrors.FailedPrecondition {
		return fmt.Errorf("cannot write: %w", err)
	}
	err = retry(ctx, func(ctx context.Context) error { _, err := b.ReadAll(ctx, conditionalKey); return err })
	if err != nil {
		return fmt.Errorf("cannot read: %w", err)
	}
	_, _, err = listPage(ctx, b, blob.FirstPageToken, 1, blob.ListOptions{Prefix: snapshotsDir, Delimiter: "/"})
	if err != nil {
		return fmt.Errorf("cannot list: %w", err)
	}
	return nil
}
