package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"sync"
	"time"
	"weak"

	"github.com/cenkalti/backoff/v7"
	"gocloud.dev/blob"
	"gocloud.dev/gcerrors"
)

const (
	// tries is the number of attempts at a request. The waits between them double from firstWait.
	tries     = 6
	firstWait = 100 * time.Millisecond

	// firstTimeout is the time that the first attempt at a small request has. The clouds' clients would wait forever.
	// A timeout doubles with each attempt, up to maxTimeout.
	firstTimeout = 3 * time.Second
	maxTimeout   = 5 * time.Minute
	// uploadTime is added to the timeout for each MiB of an upload, unless the link has proved to be slower.
	uploadTime = 1500 * time.Millisecond
	// downloadStep is the number of received bytes that restart the timeout.
	downloadStep = 32 << 10
)

var errUnanswered = errors.New("the bucket did not answer")

// retry repeats a small request until it succeeds, its error is final, or all attempts have failed.
func retry(ctx context.Context, request func(ctx context.Context) error) error {
	return retryWithin(ctx, firstTimeout, func(ctx context.Context, _ func()) error { return request(ctx) })
}

// requestFunc makes one attempt at a request. Calling progress restarts the attempt's timeout.
type requestFunc func(ctx context.Context, progress func()) error

// retryWithin is retry with the timeout of the first attempt. An attempt that timed out may still take effect.
// Callers wait for rate limits beforehand, so that the wait does not count.
func retryWithin(ctx context.Context, timeout time.Duration, request requestFunc) error {
	waits := &backoff.ExponentialBackOff{InitialInterval: firstWait, Multiplier: 2, MaxInterval: maxTimeout}
	var last error // of the last attempt that ctx did not interrupt
	_, err := backoff.Retry(ctx, func() (none struct{}, err error) {
		if err = attempt(ctx, timeout, request); ctx.Err() == nil {
			last = err
		}
		if timeout = max(timeout, min(2*timeout, maxTimeout)); final(err) {
			err = backoff.Permanent(err)
		}
		return none, err
	}, backoff.WithBackOff(waits), backoff.WithMaxTries(tries), backoff.WithMaxElapsedTime(0))
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil && last != nil:
		return fmt.Errorf("%w, after: %w", ctx.Err(), last)
	case ctx.Err() != nil:
		return ctx.Err()
	case final(last):
		return last
	}
	return fmt.Errorf("failed after %d attempts: %w", tries, last)
}

// attempt makes a request, and cancels it after the timeout. Over HTTP/1.1, that closes its connection.
func attempt(ctx context.Context, timeout time.Duration, request requestFunc) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(timeout, func() { cancel(errUnanswered) })
	defer timer.Stop()
	err := unlessConflict(unlessNoSuchKey(denied(request(ctx, func() { timer.Reset(timeout) }))))
	answered := err == nil || final(err) && gcerrors.Code(err) != gcerrors.Canceled
	if answered || !errors.Is(context.Cause(ctx), errUnanswered) {
		return err
	}
	// The text may name failures that the client retried by itself. It is not wrapped, because cancellation is final.
	return fmt.Errorf("%w within %v (%s)", errUnanswered, timeout.Round(time.Second), err.Error())
}

// download reads r to its end. A download that keeps moving never times out, however slow the link is.
func download(r io.Reader, expected int64, progress func()) ([]byte, error) {
	progress()
	content := bytes.NewBuffer(make([]byte, 0, min(max(expected, 0), fetchSize)+bytes.MinRead))
	_, err := content.ReadFrom(&progressReader{Reader: r, progress: progress})
	return content.Bytes(), err
}

type progressReader struct {
	io.Reader
	progress func()
	received int // since the last call of progress
}

func (r *progressReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if r.received += n; r.received >= downloadStep {
		r.received = 0
		r.progress()
	}
	return n, err
}

// uplink estimates the time that uploads to a bucket take. The clients do not report an upload's progress, so on a
// slow link every pack would otherwise time out several times.
type uplink struct {
	mu     sync.Mutex
	perMiB time.Duration // follows a slower upload at once, and faster ones gradually
}

// uplinks maps a weak.Pointer[blob.Bucket] to its *uplink. A Bucket cannot hold it: callers construct and copy those.
var uplinks sync.Map

func uplinkOf(b *Bucket) *uplink {
	key := weak.Make(b.Bucket)
	u, known := uplinks.LoadOrStore(key, new(uplink))
	if !known {
		runtime.AddCleanup(b.Bucket, func(key weak.Pointer[blob.Bucket]) { uplinks.Delete(key) }, key)
	}
	return u.(*uplink)
}

// timeout returns the time for the first attempt to upload so many bytes.
func (u *uplink) timeout(bytes int) time.Duration {
	const margin = 3 // for other traffic on the link
	u.mu.Lock()
	defer u.mu.Unlock()
	least, measured := scale(uploadTime, bytes, 1<<20), scale(margin*u.perMiB, bytes, 1<<20)
	return firstTimeout + max(least, min(measured, maxTimeout))
}

// observe records a successful upload. Small ones take mostly the server's latency, and say nothing about the link.
func (u *uplink) observe(bytes int, took time.Duration) {
	if bytes < 256<<10 {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.perMiB = max(scale(took, 1<<20, bytes), u.perMiB/2)
}

func scale(d time.Duration, times, over int) time.Duration {
	return time.Duration(float64(d) * float64(times) / float64(over))
}
