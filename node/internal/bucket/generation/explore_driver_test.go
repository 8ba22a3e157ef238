package generation_test

// This file has the bucket driver on which the product runs. It holds each request until the test replies to it.

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"runtime"
	"slices"
	"strings"
	"sync"

	"github.com/aws/smithy-go"
	"gocloud.dev/blob/driver"
	"gocloud.dev/gcerrors"
)

type verb string

const (
	get       verb = "GET"
	list      verb = "LIST"
	listDirs  verb = "LIST (delimited)"
	create    verb = "PUT (if absent)"
	overwrite verb = "PUT"
)

// request identifies one request within a call. A retry equals the request that it repeats.
type request struct {
	verb      verb
	key, body string
	// stack distinguishes the identical requests of two goroutines, and nth those that a loop makes.
	stack [32]uintptr
	nth   int
}

func (r request) compare(o request) int {
	return cmp.Or(cmp.Compare(r.key, o.key), cmp.Compare(r.verb, o.verb), slices.Compare(r.stack[:], o.stack[:]))
}

// reply has an object's content, or the names of a listing with one to a line.
type reply struct {
	body string
	err  error
}

var (
	errNotFound = errors.New("404")
	errExists   = errors.New("412")
	errDenied   = errors.New("403")
	errNoReply  = errors.New("no reply")
	errConflict = error(&smithy.GenericAPIError{Code: "ConditionalRequestConflict"})
)

func (r reply) transient() bool { return r.err == errNoReply || r.err == errConflict }

// heldBucket implements the methods of driver.Bucket that the product uses. The others panic.
type heldBucket struct {
	driver.Bucket

	mu       sync.Mutex
	waiting  map[request]chan reply
	answered map[request]int // by the request with nth 0
}

func newHeldBucket() *heldBucket {
	return &heldBucket{waiting: map[request]chan reply{}, answered: map[request]int{}}
}

// send blocks until the test replies.
func (b *heldBucket) send(ctx context.Context, first request) reply {
	runtime.Callers(3, first.stack[:])
	r, replies := first, make(chan reply)
	b.mu.Lock()
	r.nth = b.answered[first]
	if b.waiting[r] != nil {
		panic("two goroutines with the same stack have sent the same request for " + r.key)
	}
	b.waiting[r] = replies
	b.mu.Unlock()

	var got reply
	select {
	case got = <-replies:
	case <-ctx.Done():
		got.err = ctx.Err()
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.waiting, r)
	if !got.transient() {
		b.answered[first]++
	}
	return got
}

// answer reports false if the request is not waiting.
func (b *heldBucket) answer(r request, with reply) bool {
	b.mu.Lock()
	replies := b.waiting[r]
	b.mu.Unlock()
	if replies != nil {
		replies <- with
	}
	return replies != nil
}

func (b *heldBucket) pending() (all []request) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for r := range b.waiting {
		all = append(all, r)
	}
	slices.SortFunc(all, request.compare)
	return all
}

func (*heldBucket) As(any) bool             { return false }
func (*heldBucket) ErrorAs(error, any) bool { return false }

// ErrorCode gives a 409 the code of a lost conditional write, as gocloud does since 0.51.
func (*heldBucket) ErrorCode(err error) gcerrors.ErrorCode {
	switch err {
	case errNotFound:
		return gcerrors.NotFound
	case errExists, errConflict:
		return gcerrors.FailedPrecondition
	case errDenied:
		return gcerrors.PermissionDenied
	}
	return gcerrors.Unknown
}

func (b *heldBucket) ListPaged(ctx context.Context, o *driver.ListOptions) (*driver.ListPage, error) {
	r := request{verb: list, key: o.Prefix}
	if o.Delimiter != "" {
		r.verb = listDirs
	}
	got, page := b.send(ctx, r), new(driver.ListPage)
	for key := range strings.FieldsSeq(got.body) {
		page.Objects = append(page.Objects, &driver.ListObject{Key: key, IsDir: strings.HasSuffix(key, "/")})
	}
	return page, got.err
}

func (b *heldBucket) NewRangeReader(
	ctx context.Context, key string, _, _ int64, _ *driver.ReaderOptions,
) (driver.Reader, error) {
	got := b.send(ctx, request{verb: get, key: key})
	if got.err != nil {
		return nil, got.err
	}
	return objectReader{io.NopCloser(strings.NewReader(got.body)), int64(len(got.body))}, nil
}

type objectReader struct {
	io.ReadCloser
	size int64
}

func (r objectReader) Attributes() *driver.ReaderAttributes {
	return &driver.ReaderAttributes{Size: r.size}
}

func (objectReader) As(any) bool { return false }

func (b *heldBucket) NewTypedWriter(
	ctx context.Context, key, _ string, o *driver.WriterOptions,
) (driver.Writer, error) {
	r := request{verb: overwrite, key: key}
	if o.IfNotExist {
		r.verb = create
	}
	return &objectWriter{commit: func(body string) error {
		r.body = body
		return b.send(ctx, r).err
	}}, nil
}

type objectWriter struct {
	bytes.Buffer
	commit func(body string) error
}

func (w *objectWriter) Close() error { return w.commit(w.String()) }
