package backup

import (
	"context"
	"errors"
	"fmt"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go"
	"github.com/aws/smithy-go/middleware"
	"gocloud.dev/blob"
	"gocloud.dev/gcerrors"
)

// This file keeps failed requests apart from answers, where gocloud and the clouds' clients report both alike.

var errNoBucket = errors.New("the bucket does not exist; check its URL")

// missing tells whether err means that there is no such object.
func missing(err error) bool { return gcerrors.Code(err) == gcerrors.NotFound }

// ofBucket is for the error of a listing or a write. These need no object, so what was not found is the bucket.
func (b *Bucket) ofBucket(err error) error {
	if missing(err) {
		return fmt.Errorf("%w: %s", errNoBucket, err.Error()) // not wrapped: its code must not be found
	}
	return err
}

// s3Operation returns the name of the S3 request that has failed, or "".
func s3Operation(err error) string {
	if op, ok := errors.AsType[*smithy.OperationError](err); ok {
		return op.OperationName
	}
	return ""
}

// unlessNoSuchKey removes the code NotFound from the error of a download, unless S3 has said that the key is missing.
// gocloud also gives that code to a missing bucket, and to the 404 of a proxy that has lost its backend.
func unlessNoSuchKey(err error) error {
	if !missing(err) || s3Operation(err) != "GetObject" {
		return err
	}
	if reply, ok := errors.AsType[smithy.APIError](err); ok && reply.ErrorCode() == "NoSuchKey" {
		return err
	}
	return fmt.Errorf("the server did not find the bucket; check its URL and any proxy: %s", err.Error())
}

// unlessConflict removes any code from S3's reply 409 to a conditional write, so that the write is repeated. The reply
// means that another request for the key was under way, and neither may have written. gocloud since 0.51 gives it the
// code FailedPrecondition, which callers take for an existing object.
func unlessConflict(err error) error {
	if reply, ok := errors.AsType[smithy.APIError](err); ok && reply.ErrorCode() == "ConditionalRequestConflict" {
		return fmt.Errorf("another request for the object was under way: %s", err.Error())
	}
	return err
}

// attributesOf makes one attempt at the attributes of an object. S3's reply to HEAD does not say what was not found, so
// a download must confirm that it is the object.
func attributesOf(ctx context.Context, b *Bucket, key string) (*blob.Attributes, error) {
	attributes, err := b.Attributes(ctx, key)
	if !missing(err) || s3Operation(err) != "HeadObject" {
		return attributes, err
	}
	r, err := b.NewRangeReader(ctx, key, 0, 1, nil)
	if err != nil {
		return nil, err
	}
	return &blob.Attributes{Size: r.Size(), ModTime: r.ModTime()}, r.Close()
}

// checkWhole fails if a download of a whole object has ended early. If the reply states no length, net/http takes the
// end of the connection for that of the body, and the object would seem damaged.
func checkWhole(ctx context.Context, b *Bucket, key string, r *blob.Reader, received int64) error {
	size := r.Size()
	if size <= 0 {
		attributes, err := attributesOf(ctx, b, key)
		if err != nil {
			return err
		}
		size = attributes.Size
	}
	if received < size {
		return fmt.Errorf("the download ended after %d of %d bytes", received, size)
	}
	return nil
}

// checkS3Page fails a reply that the S3 client would take for the last page of a listing, although it does not say so:
// an empty body, a proxy's web page, or a truncated page without the token of the next.
func checkS3Page(
	ctx context.Context, in middleware.InitializeInput, next middleware.InitializeHandler,
) (middleware.InitializeOutput, middleware.Metadata, error) {
	out, metadata, err := next.HandleInitialize(ctx, in)
	switch page, ok := out.Result.(*s3.ListObjectsV2Output); {
	case err != nil || !ok || page.NextContinuationToken != nil && *page.NextContinuationToken != "":
	case page.IsTruncated == nil && page.Name == nil:
		err = errors.New("the reply is not a listing; check the bucket's URL and any proxy")
	case page.IsTruncated != nil && *page.IsTruncated:
		err = errors.New("the listing is truncated without a continuation token; the server must support ListObjectsV2")
	}
	return out, metadata, err
}

// withS3PageCheck is an option of a list request.
func withS3PageCheck(o *s3.Options) {
	o.APIOptions = append(o.APIOptions, func(stack *middleware.Stack) error {
		return stack.Initialize.Add(middleware.InitializeMiddlewareFunc("KaiCheckPage", checkS3Page), middleware.After)
	})
}
