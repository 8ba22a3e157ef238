// Package simbucket is an object store in memory whose requests take virtual time and can fail.
package simbucket

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"gocloud.dev/blob"
	"gocloud.dev/blob/driver"
	"gocloud.dev/gcerrors"
)

var (
	errNotFound = errors.New("404 no such key")
	errExists   = errors.New("412 precondition failed")
	errName     = errors.New("invalid object name for a directory bucket")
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

// WrittenSince returns when the objects were written, for those after t.
func (b *Bucket) WrittenSince(t time.Time) map[string]time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	recent := map[string]time.Time{}
	for _, o := range b.objects {
		if o.written.After(t) {
			recent[o.key] = o.written
		}
	}
	return recent
}

// Clone returns a bucket with the same objects.
func (b *Bucket) Clone() *Bucket {
	b.mu.Lock()
	defer b.mu.Unlock()
	return &Bucket{objects: slices.Clone(b.objects)}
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
	return b.OpenFaulty(carry, func(Request) Fault { return None })
}

// OpenFaulty returns a handle whose requests also meet the faults that inject chooses.
func (b *Bucket) OpenFaulty(carry Carrier, inject func(Request) Fault) *blob.Bucket {
	return blob.NewBucket(&handle{b: b, carry: carry, inject: inject})
}

type handle struct {
	driver.Bucket // for the methods that Kai does not use
	b             *Bucket
	carry         Carrier
	inject        func(Request) Fault
}

// checkName refuses what the directory bucket refuses, which is the strictest kind. Of a listing's prefix, only the
// directory must be a valid name.
func checkName(r Request) error {
	name := r.Key
	if r.Op == List {
		end := strings.LastIndexByte(name, '/')
		if end < 0 {
			return nil
		}
		name = name[:end]
	}
	reserved := strings.Contains("/"+name, "/.kai-")
	if !fs.ValidPath(name) || name == "." || strings.ContainsAny(name, "\\\x00") || reserved {
		return fmt.Errorf("%w: %q", errName, r.Key)
	}
	return nil
}

// do runs one request. It leaves the faults of a download's body to its caller.
func (h *handle) do(ctx context.Context, r Request, request func(Fault) error) error {
	if err := checkName(r); err != nil {
		return err
	}
	if err := h.carry(ctx, r.Key); err != nil {
		return err
	}
	fault := h.inject(r)
	if !fault.Affects(r) {
		fault = None
	}
	if fault.refuses(r) {
		return fault.Err()
	}
	h.b.mu.Lock()
	result := request(fault)
	if fault == Repeated {
		result = request(fault)
	}
	h.b.mu.Unlock()
	if fault == Unanswered {
		return fault.Err()
	}
	if err := h.carry(ctx, r.Key); err != nil {
		return err
	}
	return result
}

// with runs a request on an object that exists.
func (h *handle) with(ctx context.Context, r Request, request func(at int, o object, fault Fault)) error {
	return h.do(ctx, r, func(fault Fault) error {
		at, found := h.b.find(r.Key)
		switch {
		case !found && fault == Reset:
			return fault.Err()
		case !found:
			return errNotFound
		}
		request(at, h.b.objects[at], fault)
		return nil
	})
}

func (*handle) As(any) bool             { return false }
func (*handle) ErrorAs(error, any) bool { return false }
func (*handle) Close() error            { return nil }

func (*handle) ErrorCode(err error) gcerrors.ErrorCode {
	switch {
	case errors.Is(err, errNotFound), errors.Is(err, errNoBucket):
		return gcerrors.NotFound
	case errors.Is(err, errExists):
		return gcerrors.FailedPrecondition
	case errors.Is(err, errThrottled):
		return gcerrors.ResourceExhausted
	}
	return gcerrors.Unknown
}

func (h *handle) Attributes(ctx context.Context, key string) (*driver.Attributes, error) {
	a := new(driver.Attributes)
	return a, h.with(ctx, Request{Op: Stat, Key: key}, func(_ int, o object, _ Fault) {
		a.ModTime, a.Size = o.written, int64(len(o.data))
	})
}

func (h *handle) Delete(ctx context.Context, key string, _ *driver.DeleteOptions) error {
	return h.with(ctx, Request{Op: Delete, Key: key}, func(at int, _ object, _ Fault) {
		h.b.objects = slices.Delete(h.b.objects, at, at+1)
	})
}

// startAfter returns the name after which a listing starts. The caller sets it as for S3.
func startAfter(options *driver.ListOptions) (string, error) {
	if options.BeforeList == nil {
		return "", nil
	}
	request := &s3.ListObjectsV2Input{Prefix: &options.Prefix, StartAfter: new("")}
	err := options.BeforeList(func(i any) bool {
		p, ok := i.(**s3.ListObjectsV2Input)
		if ok {
			*p = request
		}
		return ok
	})
	return *request.StartAfter, err
}

func (h *handle) ListPaged(ctx context.Context, options *driver.ListOptions) (*driver.ListPage, error) {
	page, size, last := new(driver.ListPage), options.PageSize, string(options.PageToken)
	if size == 0 {
		size = 1000
	}
	r := Request{Op: List, Key: options.Prefix, Continued: last != ""}
	after, err := startAfter(options)
	if err != nil {
		return nil, err
	}
	last = max(last, after)
	return page, h.do(ctx, r, func(fault Fault) error {
		if fault == Reset || fault == Short {
			size = 1
		}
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
		if fault == Reset {
			return fault.Err()
		}
		return nil
	})
}

func (h *handle) NewRangeReader(
	ctx context.Context, key string, offset, length int64, _ *driver.ReaderOptions,
) (driver.Reader, error) {
	r := new(reader)
	return r, h.with(ctx, Request{Op: Read, Key: key}, func(_ int, o object, fault Fault) {
		data := o.data[min(offset, int64(len(o.data))):]
		if length >= 0 {
			data = data[:min(length, int64(len(data)))]
		}
		h.b.read += int64(len(data))
		r.ReadCloser = io.NopCloser(fault.body(data))
		r.attributes = driver.ReaderAttributes{ModTime: o.written, Size: int64(len(o.data))}
		if fault == Short {
			r.attributes.Size = 0
		}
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
		return h.do(ctx, Request{Op: Write, Key: key}, func(Fault) error {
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
