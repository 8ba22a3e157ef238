//go:build linux && (amd64 || arm64)

package signals

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"gocloud.dev/blob"

	"kai/node/internal/test/rig"
)

// bucketRequest identifies a request across runs of the same phase.
type bucketRequest struct {
	method string // LIST for a listing
	object string // without the parts that differ between runs
	nth    int    // among the requests with this method and object
}

func (r bucketRequest) String() string { return fmt.Sprintf("%s-%s-%d", r.method, r.object, r.nth) }

func (r bucketRequest) writes() bool {
	return r.method == http.MethodPut || r.method == http.MethodDelete
}

// variablePart matches the parts of an object's name that hold an ID, a time or a number.
var variablePart = regexp.MustCompile(`[^/]*[0-9][^/]*|\b[a-f]{2}\b`)

// signalPoint is the moment at which a trial sends its signal.
type signalPoint struct {
	request bucketRequest
	after   bool // the bucket has executed the request, and the node has no reply yet
}

// signalProxy stands between one node and the S3 server. It lists the requests, and interrupts the node at one of them.
type signalProxy struct {
	upstream http.Handler
	prefix   string

	mu       sync.Mutex
	watching bool
	seen     []bucketRequest
	point    signalPoint
	// interrupt sends the signal, and returns when the request may continue. A request that it rejects is dropped.
	interrupt func() (proceed bool)
	failing   bool
	active    int
	last      time.Time // when a request last began or ended
}

func (p *signalProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	r, cancel, err := rig.DetachRequest(r)
	if err != nil {
		return
	}
	defer cancel()

	before, after, failing := p.begin(r)
	defer p.end()
	if failing || before != nil && !before() {
		http.Error(w, "the bucket is down", http.StatusServiceUnavailable)
		return
	}
	reply := httptest.NewRecorder()
	p.upstream.ServeHTTP(reply, r)
	if after != nil && !after() {
		http.Error(w, "the reply is lost", http.StatusServiceUnavailable)
		return
	}
	maps.Copy(w.Header(), reply.Header())
	w.WriteHeader(reply.Code)
	_, _ = w.Write(reply.Body.Bytes()) // the node may be gone
}

// begin records a request, and returns the interruption that is due before or after it.
func (p *signalProxy) begin(r *http.Request) (before, after func() bool, failing bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.active, p.last = p.active+1, time.Now()
	if !p.watching {
		return nil, nil, p.failing
	}
	request := p.identify(r)
	p.seen = append(p.seen, request)
	switch {
	case request != p.point.request:
		return nil, nil, p.failing
	case p.point.after:
		return nil, p.interrupt, false
	}
	return p.interrupt, nil, false
}

func (p *signalProxy) identify(r *http.Request) bucketRequest {
	method, name := r.Method, r.URL.Path
	if query := r.URL.Query(); query.Has("list-type") {
		method, name = "LIST", query.Get("prefix")
	}
	_, name, _ = strings.Cut(name, p.prefix)
	name = variablePart.ReplaceAllString(strings.Replace(name, "/e2e/", "/", 1), "N")
	request := bucketRequest{method, cmp.Or(strings.ReplaceAll(strings.Trim(name, "/"), "/", "_"), "root"), 1}
	for slices.Contains(p.seen, request) {
		request.nth++
	}
	return request
}

func (p *signalProxy) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.active, p.last = p.active-1, time.Now()
}

// watch begins or ends the part of a run whose requests count. It reports whether the point has been reached.
func (p *signalProxy) watch(on bool) (reached bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.watching = on
	return slices.Contains(p.seen, p.point.request)
}

func (p *signalProxy) fail(on bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.failing = on
}

func (p *signalProxy) requests() []bucketRequest {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.seen)
}

// quiet reports whether at most held requests are under way, and none has begun or ended for d.
func (p *signalProxy) quiet(held int, d time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.active <= held && time.Since(p.last) >= d
}

// readObjects returns the objects under a prefix, by their names without it.
func readObjects(ctx context.Context, b *blob.Bucket, prefix string) (map[string][]byte, error) {
	objects := map[string][]byte{}
	for listing := b.List(&blob.ListOptions{Prefix: prefix}); ; {
		object, err := listing.Next(ctx)
		if errors.Is(err, io.EOF) {
			return objects, nil
		} else if err != nil {
			return nil, err
		}
		if objects[strings.TrimPrefix(object.Key, prefix)], err = b.ReadAll(ctx, object.Key); err != nil {
			return nil, err
		}
	}
}

func writeObjects(ctx context.Context, b *blob.Bucket, prefix string, objects map[string][]byte) error {
	for _, name := range slices.Sorted(maps.Keys(objects)) {
		if err := b.WriteAll(ctx, prefix+name, objects[name], nil); err != nil {
			return err
		}
	}
	return nil
}
