// Package simbucket is an object store in memory whose requests take virtual time and can fail.
package simbucket

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"gocloud.dev/blob"
	"gocloud.dev/blob/driver"
	"gocloud.dev/gcerrors"
)

var (
	errNotFound = errors.New("404 no such key")
	errExists   = errors.New("412 precondition failed")
)

// Bucket holds the objects that all handles share. The zero value is empty.
type Bucket struct {
	mu      sync.Mutex
	objects []object // sorted by key
	read    int64
}

type object struct {
	key     string
	data    []byte // never modified
	written time.Time
}

func (b *Bucket) find(key string) (int, bool) {
	return slices.BinarySearchFunc(b.objects, key, func(o object, key string) int {
		return strings.Compare(o.key, key)
	})
}

// Usage returns the number and size of the objects, and how many bytes have been read so far.
func (b *Bucket) Usage() (objects, stored, read int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, o := range b.objects {
		stored += int64(len(o.data))
	}
	return int64(len(b.objects)), stored, b.read
}

// Keys lists the objects that have a prefix.
func (b *Bucket) Keys(prefix string) (keys []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for at, _ := b.find(prefix); at < len(b.objects) && strings.HasPrefix(b.objects[at].key, prefix); at++ {
		keys = append(keys, b.objects[at].key)
	}
	return keys
}

// Damage flips a byte at a fraction of an object's length. restore puts the old version back, if the object still
// exists.
func (b *Bucket) Damage(key string, fraction float64) (restore func()) {
	var intact []byte
	replace := func(change func([]byte) []byte) {
		b.mu.Lock()
		defer b.mu.Unlock()
		if at, found := b.find(key); found {
			b.objects[at].data = change(b.objects[at].data)
		}
	}
	replace(func(data []byte) []byte {
		intact, data = data, bytes.Clone(data)
		data[int(fraction*float64(len(data)))] ^= 0xff
		return data
	})
	return func() { replace(func([]byte) []byte { return intact }) }
}

// Carrier takes each request for a key to the bucket, and then its reply back. It may delay or fail either. A request
// whose reply fails has taken effect.
type Carrier func(ctx context.Context, key string) error

// Open returns a handle.
func (b *Bucket) Open(carry Carrier) *blob.Bucket {
	return blob.NewBucket(&handle{b: b, carry: carry})
}

type handle struct {
	driver.Bucket // for the methods that Kai does not use
	b             *Bucket
	carry         Carrier
}

// do runs one request.
func (h *handle) do(ctx context.Context, key string, request func() error) error {
	if err := h.carry(ctx, key); err != nil {
		return err
	}
	h.b.mu.Lock()
	result := request()
	h.b.mu.Unlock()
	if err := h.carry(ctx, key); err != nil {
		return err
	}
	return result
}

// with runs a request on an object that exists.
func (h *handle) with(ctx context.Context, key string, request func(at int, o object)) error {
	return h.do(ctx, key, func() error {
		at, found := h.b.find(key)
		if !found {
			return errNotFound
		}
		request(at, h.b.objects[at])
		return nil
	})
}

func (*handle) As(any) bool             { return false }
func (*handle) ErrorAs(error, any) bool { return false }
func (*handle) Close() error            { return nil }

func (*handle) ErrorCode(err error) gcerrors.ErrorCode {
	switch {
	case errors.Is(err, errNotFound):
		return gcerrors.NotFound
	case errors.Is(err, errExists):
		return gcerrors.FailedPrecondition
	}
	return gcerrors.Unknown
}

func (h *handle) Attributes(ctx context.Context, key string) (*driver.Attributes, error) {
	a := new(driver.Attributes)
	return a, h.with(ctx, key, func(_ int, o object) { a.ModTime, a.Size = o.written, int64(len(o.data)) })
}

func (h *handle) Delete(ctx context.Context, key string, _ *driver.DeleteOptions) error {
	return h.with(ctx, key, func(at int, _ object) { h.b.objects = slices.Delete(h.b.objects, at, at+1) })
}

func (h *handle) ListPaged(ctx context.Context, options *driver.ListOptions) (*driver.ListPage, error) {
	page, size, last := new(driver.ListPage), options.PageSize, string(options.PageToken)
	if size == 0 {
		size = 1000
	}
	return page, h.do(ctx, options.Prefix, func() error {
		start, _ := h.b.find(max(options.Prefix, last))
		for _, o := range h.b.objects[start:] {
			rest, listed := strings.CutPrefix(o.key, options.Prefix)
			if !listed {
				break
			}
			entry := driver.ListObject{Key: o.key, ModTime: o.written, Size: int64(len(o.data))}
			if dir, _, found := strings.Cut(rest, options.Delimiter); found && options.Delimiter != "" {
				entry = driver.ListObject{Key: options.Prefix + dir + options.Delimiter, IsDir: true}
			}
			if entry.Key <= last {
				continue
			}
			if len(page.Objects) == size {
				page.NextPageToken = []byte(last)
				break
			}
			page.Objects, last = append(page.Objects, new(entry)), entry.Key
		}
		return nil
	})
}

func (h *handle) NewRangeReader(
	ctx context.Context, key string, offset, length int64, _ *driver.ReaderOptions,
) (driver.Reader, error) {
	r := new(reader)
	return r, h.with(ctx, key, func(_ int, o object) {
		data := o.data[min(offset, int64(len(o.data))):]
		if length >= 0 {
			data = data[:min(length, int64(len(data)))]
		}
		h.b.read += int64(len(data))
		r.ReadCloser = io.NopCloser(bytes.NewReader(data))
		r.attributes = driver.ReaderAttributes{ModTime: o.written, Size: int64(len(o.data))}
	})
}

type reader struct {
	io.ReadCloser
	attributes driver.ReaderAttributes
}

func (r *reader) Attributes() *driver.ReaderAttributes { return &r.attributes }
func (*reader) As(any) bool                            { return false }

func (h *handle) NewTypedWriter(ctx context.Context, key, _ string, o *driver.WriterOptions) (driver.Writer, error) {
	return &writer{commit: func(data []byte) error {
		return h.do(ctx, key, func() error {
			at, found := h.b.find(key)
			if found && o.IfNotExist {
				return errExists
			}
			if !found {
				h.b.objects = slices.Insert(h.b.objects, at, object{})
			}
			h.b.objects[at] = object{key, data, time.Now()}
			return nil
		})
	}}, nil
}

type writer struct {
	bytes.Buffer
	commit func([]byte) error
}

func (w *writer) Close() error { return w.commit(w.Bytes()) }
