package sim

import (
	"bytes"
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"gocloud.dev/blob"
	"gocloud.dev/blob/driver"
	"gocloud.dev/gcerrors"

	"kai/backup"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/member"
	"kai/node/internal/replication/repair"
	"kai/node/internal/replication/replica"
)

// bucketCall is one request to a bucket. A write is seen twice: before it takes effect, and before it is answered.
type bucketCall struct {
	key   string
	write bool
	done  bool
}

// tapped returns one process's handle on a shared bucket. tap may delay a request, or fail it with an error.
func tapped(shared *blob.Bucket, tap func(bucketCall) error) *backup.Bucket {
	return &backup.Bucket{Bucket: blob.NewBucket(&tapDriver{shared: shared, tap: tap})}
}

func opener(b *backup.Bucket) archive.Opener {
	return func(context.Context) (*backup.Bucket, error) { return b, nil }
}

// useBucket gives every node of a cluster the bucket b.
func useBucket(cfg *Config, b *backup.Bucket) {
	adjust(cfg, func(_ *incarnation, o *member.Options) { o.Bucket = bucketHandle(opener(b)) })
}

// purgeWithoutSnapshots lets nodes with a bucket purge like nodes without one. A scenario that takes its snapshots by
// hand then still has tombstones disappear between them.
func purgeWithoutSnapshots(cfg *Config) {
	adjust(cfg, func(_ *incarnation, o *replica.Options) { o.PurgeAge = nil })
	adjust(cfg, func(inc *incarnation, o *repair.Options) {
		o.PurgeAge = func() time.Duration { return inc.c.PurgeAge }
	})
}

// atOnce is the turn of a node that uploads every partition of a snapshot.
func atOnce(int) time.Duration { return 0 }

// keysOf returns the keys in a snapshot.
func keysOf(b *backup.Bucket, snapshot string) (map[string]bool, error) {
	ctx, keys := context.Background(), map[string]bool{}
	m, err := backup.Open(ctx, b, snapshot)
	must(err)
	var mu sync.Mutex
	collect := func(_ context.Context, _ int, items []backup.Item) error {
		mu.Lock()
		defer mu.Unlock()
		for _, it := range items {
			keys[string(it.Key)] = true
		}
		return nil
	}
	_, err = backup.Restore(ctx, b, m, func(int) bool { return true }, false, collect)
	return keys, err
}

type tapDriver struct {
	driver.Bucket // for the methods that nodes do not use
	shared        *blob.Bucket
	tap           func(bucketCall) error
}

func (*tapDriver) ErrorCode(err error) gcerrors.ErrorCode { return gcerrors.Code(err) }
func (*tapDriver) As(any) bool                            { return false }
func (*tapDriver) ErrorAs(error, any) bool                { return false }
func (*tapDriver) Close() error                           { return nil }

func (d *tapDriver) Attributes(ctx context.Context, key string) (*driver.Attributes, error) {
	if err := d.tap(bucketCall{key: key}); err != nil {
		return nil, err
	}
	a, err := d.shared.Attributes(ctx, key)
	if err != nil {
		return nil, err
	}
	return &driver.Attributes{ModTime: a.ModTime, Size: a.Size}, nil
}

func (d *tapDriver) Delete(ctx context.Context, key string, _ *driver.DeleteOptions) error {
	if err := d.tap(bucketCall{key: key}); err != nil {
		return err
	}
	return d.shared.Delete(ctx, key)
}

func (d *tapDriver) ListPaged(ctx context.Context, o *driver.ListOptions) (*driver.ListPage, error) {
	if err := d.tap(bucketCall{key: o.Prefix}); err != nil {
		return nil, err
	}
	page := &driver.ListPage{}
	for all := d.shared.List(&blob.ListOptions{Prefix: o.Prefix, Delimiter: o.Delimiter}); ; {
		next, err := all.Next(ctx)
		if errors.Is(err, io.EOF) {
			return page, nil
		} else if err != nil {
			return nil, err
		}
		page.Objects = append(page.Objects,
			&driver.ListObject{Key: next.Key, ModTime: next.ModTime, Size: next.Size, IsDir: next.IsDir})
	}
}

func (d *tapDriver) NewRangeReader(
	ctx context.Context, key string, offset, length int64, _ *driver.ReaderOptions,
) (driver.Reader, error) {
	if err := d.tap(bucketCall{key: key}); err != nil {
		return nil, err
	}
	r, err := d.shared.NewRangeReader(ctx, key, offset, length, nil)
	if err != nil {
		return nil, err
	}
	return tapReader{r, &driver.ReaderAttributes{ModTime: r.ModTime(), Size: r.Size()}}, nil
}

type tapReader struct {
	io.ReadCloser
	attributes *driver.ReaderAttributes
}

func (r tapReader) Attributes() *driver.ReaderAttributes { return r.attributes }
func (tapReader) As(any) bool                            { return false }

func (d *tapDriver) NewTypedWriter(ctx context.Context, key, _ string, o *driver.WriterOptions) (driver.Writer, error) {
	return &tapWriter{commit: func(content []byte) error {
		if err := d.tap(bucketCall{key: key, write: true}); err != nil {
			return err
		}
		if err := d.shared.WriteAll(ctx, key, content, &blob.WriterOptions{IfNotExist: o.IfNotExist}); err != nil {
			return err
		}
		return d.tap(bucketCall{key: key, write: true, done: true})
	}}, nil
}

type tapWriter struct {
	bytes.Buffer
	commit func([]byte) error
}

func (w *tapWriter) Close() error { return w.commit(w.Bytes()) }
