package backup

import (
	"context"
	"fmt"

	"gocloud.dev/gcerrors"
)

// document reads and decodes one of the JSON objects. They are exempt from the rate limits, which a load or a snapshot
// can use up for minutes in advance: pins, decisions and the start of the log must not wait for that.
func document(ctx context.Context, b *Bucket, key string, v any) error {
	content, err := get(ctx, b.Unlimited(), key)
	if err != nil {
		return err
	}
	if err := decodeDocument(content, v); err != nil {
		return fmt.Errorf("backup: %s: %w", key, err)
	}
	return nil
}

// optionalDocument is document for an object that need not exist. It returns nil if there is none.
func optionalDocument[T any](ctx context.Context, b *Bucket, key string) (*T, error) {
	var v T
	switch err := document(ctx, b, key, &v); {
	case missing(err):
		return nil, nil
	case err != nil:
		return nil, err
	}
	return &v, nil
}

// ReadOptional reads an object that need not exist. It returns nil only if the bucket says that there is none.
func ReadOptional(ctx context.Context, b *Bucket, key string) ([]byte, error) {
	content, err := get(ctx, b.Unlimited(), key)
	if missing(err) {
		return nil, nil
	}
	return content, err
}

// putDocument encodes and writes one of the JSON objects. See put for fresh.
func putDocument(ctx context.Context, b *Bucket, key string, v any, fresh bool) error {
	content, err := encodeDocument(v)
	if err != nil {
		return err
	}
	return put(ctx, b.Unlimited(), key, content, fresh)
}

// decideDocument writes v unless the object exists, and returns the document that was written first.
func decideDocument[T any](ctx context.Context, b *Bucket, key string, v T) (*T, error) {
	switch err := putDocument(ctx, b, key, v, true); {
	case err == nil:
		return &v, nil
	case gcerrors.Code(err) != gcerrors.FailedPrecondition:
		return nil, err
	}
	var first T
	return &first, document(ctx, b, key, &first)
}
