package backup

import (
	"context"
	"fmt"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"gocloud.dev/blob"
)

// pageSize is the most names that S3 and GCS return for one request.
const pageSize = 1000

// list calls f with the names below dir, and with the "directories" there if delimited.
//
// Only a page without a successor ends the listing. gocloud's iterator ends with io.EOF instead, which the clouds'
// clients also wrap when a connection closes without a reply.
func list(ctx context.Context, b *Bucket, dir string, delimited bool, f func(o *blob.ListObject) error) error {
	opts := blob.ListOptions{Prefix: dir}
	if delimited {
		opts.Delimiter = "/"
	}
	return listPages(ctx, b, opts, f)
}

// listStart is the name, without the listing's prefix, after which the directory driver starts a listing.
type listStart string

// startAfter returns a blob.ListOptions.BeforeList that skips the names before the listing's prefix plus rest. Other
// drivers, and some servers, ignore it. The prefix is taken from the request, because the bucket's URL may extend it.
func startAfter(rest string) func(as func(any) bool) error {
	return func(as func(any) bool) error {
		var amazon *s3.ListObjectsV2Input
		var dir *listStart
		switch {
		case as(&amazon) && amazon.ContinuationToken == nil:
			amazon.StartAfter = new(*amazon.Prefix + rest)
		case as(&dir):
			*dir = listStart(rest)
		default:
			startGCSListing(as, rest)
		}
		return nil
	}
}

func listPages(ctx context.Context, b *Bucket, opts blob.ListOptions, f func(o *blob.ListObject) error) error {
	for token := blob.FirstPageToken; len(token) > 0; {
		page, next, err := listPage(ctx, b, token, pageSize, opts)
		if err != nil {
			return fmt.Errorf("backup: list %s: %w", opts.Prefix, err)
		}
		for _, o := range page {
			if err := f(o); err != nil {
				return err
			}
		}
		token = next
	}
	return nil
}

// listPage returns a page of names, and the token of the next page if there is one.
func listPage(
	ctx context.Context, b *Bucket, token []byte, size int, opts blob.ListOptions,
) (page []*blob.ListObject, next []byte, err error) {
	adjust := opts.BeforeList
	err = retryWithin(ctx, b.timeout(firstTimeout), func(ctx context.Context, progress func()) (err error) {
		opts.BeforeList = func(as func(any) bool) error {
			progress() // a page takes several requests if the server returns fewer names
			var options *[]func(*s3.Options)
			if as(&options) {
				*options = append(*options, withS3PageCheck)
			}
			if adjust == nil {
				return nil
			}
			return adjust(as)
		}
		page, next, err = b.ListPage(ctx, token, size, &opts)
		return err
	})
	return page, next, b.ofBucket(err)
}

// listKeys returns the names of all objects below dir.
func listKeys(ctx context.Context, b *Bucket, dir string) (keys []string, err error) {
	err = list(ctx, b, dir, false, func(o *blob.ListObject) error {
		keys = append(keys, o.Key)
		return nil
	})
	return keys, err
}
