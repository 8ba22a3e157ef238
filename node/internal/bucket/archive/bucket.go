package archive

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"gocloud.dev/blob"
	"golang.org/x/sync/singleflight"

	"kai/backup"
)

// Opener returns the node's bucket. The handle is shared, and callers must not close it.
type Opener = func(context.Context) (*backup.Bucket, error)

// BucketOptions describe a bucket and how it is accessed.
type BucketOptions struct {
	URL string // validated by the caller
	Key []byte // empty for no encryption
	// OtherKeys follow Key in the key ring.
	OtherKeys [][]byte
	// UploadRate and DownloadRate are in bytes per second; 0 means no limit.
	UploadRate, DownloadRate int64
	// AllowUnauthenticated and RequireSigned are those of backup.Bucket.
	AllowUnauthenticated, RequireSigned bool
}

func (o BucketOptions) keyRing() (*backup.Key, error) {
	return backup.NewKeyRing(append([][]byte{o.Key}, o.OtherKeys...)...)
}

// Open opens a bucket, which the caller closes. With create, it creates the directory of a file:// URL.
func Open(ctx context.Context, o BucketOptions, create bool) (*backup.Bucket, error) {
	key, err := o.keyRing()
	if err != nil {
		return nil, fmt.Errorf("KAI_BACKUP_KEY: %w", err)
	}
	var b *blob.Bucket
	if dir, ok := strings.CutPrefix(o.URL, "file://"); ok {
		b, err = backup.OpenDir(dir, create)
	} else {
		b, err = openRemote(context.WithoutCancel(ctx), o.URL) // Google credentials renew their tokens with it
	}
	if err != nil {
		return nil, fmt.Errorf("bucket %s: %w", o.URL, err)
	}
	return &backup.Bucket{
		Bucket: b, Key: key, Up: backup.NewPace(o.UploadRate), Down: backup.NewPace(o.DownloadRate),
		AllowUnauthenticated: o.AllowUnauthenticated, RequireSigned: o.RequireSigned,
	}, nil
}

// Bucket owns a node's bucket handle and opens it on first use. It is safe for concurrent use.
type Bucket struct {
	o          BucketOptions
	mountCheck singleflight.Group

	mu            sync.Mutex
	handle        *backup.Bucket
	stale, closed bool
}

// NewBucket returns the owner of a bucket without opening it.
func NewBucket(o BucketOptions) *Bucket { return &Bucket{o: o} }

// Get is an Opener.
func (b *Bucket) Get(ctx context.Context) (*backup.Bucket, error) {
	if err := b.followMount(ctx); err != nil {
		return nil, err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return nil, errors.New("the bucket is closed because the node is stopping")
	}
	if b.handle == nil || b.stale {
		fresh, err := Open(ctx, b.o, true)
		if err != nil {
			return nil, err
		}
		if b.handle != nil {
			fresh.Up, fresh.Down = b.handle.Up, b.handle.Down
		}
		b.handle, b.stale = fresh, false
	}
	return b.handle, nil
}

// followMount calls Reopen if the bucket's path leads to another directory than its handle. A share that hangs blocks
// one goroutine, and the callers only until their contexts end.
func (b *Bucket) followMount(ctx context.Context) error {
	if !strings.HasPrefix(b.o.URL, "file://") {
		return nil
	}
	checked := b.mountCheck.DoChan("", func() (any, error) {
		b.mu.Lock()
		handle := b.handle
		b.mu.Unlock()
		if handle != nil && handle.Replaced() {
			b.Reopen()
		}
		return nil, nil
	})
	select {
	case <-checked:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("bucket %s: %w", b.o.URL, ctx.Err())
	}
}

// Reopen makes the next Get open a new handle, which reloads credentials and recreates a deleted directory. The old
// handle stays valid for its users and is left to the garbage collector: it holds only idle HTTP connections.
func (b *Bucket) Reopen() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.stale = true
}

// Close closes the bucket. The node calls it after all users have stopped.
func (b *Bucket) Close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.handle != nil {
		_ = b.handle.Close() // nothing is buffered
	}
	b.handle, b.closed = nil, true
}
