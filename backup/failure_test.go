package backup

import (
	"context"
	"io"
	"net/url"
	"slices"
	"testing"
	"testing/synctest"

	"gocloud.dev/blob"
	"gocloud.dev/blob/driver"
)

// droppingBucket fails so many listings as the clouds' clients do when a connection closes without a reply.
type droppingBucket struct {
	*faultBucket
	drops int
}

func (b *droppingBucket) ListPaged(ctx context.Context, o *driver.ListOptions) (*driver.ListPage, error) {
	if b.drops > 0 {
		b.drops--
		return nil, &url.Error{Op: "Get", URL: o.Prefix, Err: io.EOF}
	}
	return b.faultBucket.ListPaged(ctx, o)
}

func TestDroppedConnectionDoesNotEndAListing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stored, healthy := newFaultBucket(1)
		take(t, healthy, "one", newHeld(10, 10))
		dropping := &droppingBucket{faultBucket: stored, drops: tries + 1}
		b := &Bucket{Bucket: blob.NewBucket(dropping)}
		if ids, err := Names(t.Context(), b); err == nil {
			t.Errorf("every attempt failed, but the listing is %q", ids)
		}
		if ids, err := Names(t.Context(), b); err != nil || !slices.Equal(ids, []string{"one"}) {
			t.Errorf("after one failed attempt: %q, %v", ids, err)
		}
	})
}
