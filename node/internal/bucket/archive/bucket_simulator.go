//go:build simulator

package archive

import (
	"context"

	"gocloud.dev/blob"
)

// openRemote knows only the drivers that a test registers, which spares the simulators' build the clouds' clients.
func openRemote(ctx context.Context, url string) (*blob.Bucket, error) {
	return blob.OpenBucket(ctx, url)
}
