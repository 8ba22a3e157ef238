//go:build !simulator

package archive

import (
	"context"
	"net/url"

	"cloud.google.com/go/compute/metadata"
	"gocloud.dev/blob"
	"gocloud.dev/blob/gcsblob"
	"gocloud.dev/blob/s3blob"
	"golang.org/x/oauth2/google"
)

func openRemote(ctx context.Context, text string) (*blob.Bucket, error) {
	u, err := url.Parse(text)
	if err != nil {
		return nil, err
	}
	switch u.Scheme {
	case gcsblob.Scheme:
		mux := new(blob.URLMux) // it applies the prefix
		mux.RegisterBucket(u.Scheme, gcsOpener{google.FindDefaultCredentialsWithParams, metadata.OnGCE})
		return mux.OpenBucketURL(ctx, u)
	case s3blob.Scheme:
		u = withChecksumDefaults(u)
	}
	return blob.DefaultURLMux().OpenBucketURL(ctx, u)
}
