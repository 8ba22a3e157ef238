package backupctl

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"gocloud.dev/blob"

	"kai/backup"
	"kai/backup/buckettest"
	"kai/node/internal/bucket/archive"
)

// This file repeats a sample of the fleet's sweep with the real clients and servers.

// proxyFault answers a request. forward asks the server.
type proxyFault func(conn *net.TCPConn, forward func() *httptest.ResponseRecorder)

// sendHalf sends a reply with half of its body. Without the length, the end of the connection ends the body.
func sendHalf(conn net.Conn, reply *httptest.ResponseRecorder, withLength bool) {
	if !withLength {
		reply.Header().Del("Content-Length")
	}
	sendReply(conn, reply.Code, reply.Header(), reply.Body.String()[:reply.Body.Len()/2])
}

// sendReply ignores errors, because the client may have given up.
func sendReply(conn net.Conn, status int, header http.Header, body string) {
	_, _ = fmt.Fprintf(conn, "HTTP/1.1 %d %s\r\nConnection: close\r\n", status, http.StatusText(status))
	_ = header.Write(conn)
	_, _ = fmt.Fprint(conn, "\r\n", body)
}

var proxyFaults = []struct {
	name  string
	fault proxyFault
}{
	{"dropped", func(*net.TCPConn, func() *httptest.ResponseRecorder) {}},
	{"unanswered", func(_ *net.TCPConn, forward func() *httptest.ResponseRecorder) { forward() }},
	{"reset", func(conn *net.TCPConn, forward func() *httptest.ResponseRecorder) {
		sendHalf(conn, forward(), true)
		_ = conn.SetLinger(0)
	}},
	{"cut", func(conn *net.TCPConn, forward func() *httptest.ResponseRecorder) { sendHalf(conn, forward(), true) }},
	{"short", func(conn *net.TCPConn, forward func() *httptest.ResponseRecorder) { sendHalf(conn, forward(), false) }},
	{"empty", func(conn *net.TCPConn, forward func() *httptest.ResponseRecorder) {
		reply := forward()
		reply.Body.Reset()
		sendHalf(conn, reply, false)
	}},
	{"throttled", func(conn *net.TCPConn, _ func() *httptest.ResponseRecorder) {
		sendReply(conn, http.StatusServiceUnavailable, nil, "<Error><Code>SlowDown</Code></Error>")
	}},
}

// faultyProxy fails its nth request, and the next two for the same URL. That is as often as the S3 client tries.
type faultyProxy struct {
	server http.Handler
	fault  proxyFault
	nth    int

	mu       sync.Mutex
	requests []string
	failed   int
}

func (p *faultyProxy) fails(r *http.Request) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	request := r.Method + " " + r.URL.RequestURI()
	p.requests = append(p.requests, request)
	if p.fault == nil || len(p.requests) < p.nth || request != p.requests[p.nth-1] || p.failed == 3 {
		return false
	}
	p.failed++
	return true
}

func (p *faultyProxy) victim() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.failed == 0 {
		return "no request"
	}
	return p.requests[p.nth-1]
}

func (p *faultyProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !p.fails(r) {
		p.server.ServeHTTP(w, r)
		return
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	defer func() { _ = conn.Close() }()
	p.fault(conn.(*net.TCPConn), func() *httptest.ResponseRecorder {
		reply := httptest.NewRecorder()
		p.server.ServeHTTP(reply, r.WithContext(context.WithoutCancel(r.Context())))
		return reply
	})
}

// realServer is an S3 or GCS server.
type realServer struct {
	addr string
	// url returns the bucket's URL for a client that connects to addr, and sets the environment for opening it.
	url func(addr string) string
}

func realS3(t *testing.T) realServer {
	start, addr, _ := strings.Cut(buckettest.S3(t), "endpoint=http://")
	return realServer{addr, func(addr string) string { return start + "endpoint=http://" + addr + "&" }}
}

func realGCS(t *testing.T) realServer {
	bucket := buckettest.GCS(t)
	return realServer{os.Getenv("STORAGE_EMULATOR_HOST"), func(addr string) string {
		t.Setenv("STORAGE_EMULATOR_HOST", addr)
		return bucket + "?"
	}}
}

func (s realServer) open(t *testing.T, addr, prefix string) *backup.Bucket {
	b, err := archive.Open(t.Context(), archive.BucketOptions{URL: s.url(addr) + "prefix=" + prefix}, false)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = b.Close() })
	return b
}

// prepare returns a run of the commands through the proxy, on a copy of the fixture's bucket below a prefix.
func (s realServer) prepare(t *testing.T, f *fixture, p *faultyProxy, prefix string) (run func() error) {
	target, transport := &url.URL{Scheme: "http", Host: s.addr}, &http.Transport{DisableCompression: true}
	t.Cleanup(transport.CloseIdleConnections)
	p.server = &httputil.ReverseProxy{Transport: transport, Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(target)
		if strings.HasPrefix(r.In.Header.Get("Authorization"), "AWS") {
			r.Out.Host = r.In.Host // it is signed
		}
	}}
	front := httptest.NewServer(p)
	t.Cleanup(front.Close)
	direct, c := s.open(t, s.addr, prefix), f.ctl
	c.Bucket = s.open(t, front.Listener.Addr().String(), prefix)
	return func() error {
		if err := copyObjects(t.Context(), direct, f.bucket); err != nil {
			return err
		}
		return verifyRestoreSealAndPrune(t.Context(), c, Controller{Bucket: direct})
	}
}

func copyObjects(ctx context.Context, to, from *backup.Bucket) error {
	objects, _, err := from.ListPage(ctx, blob.FirstPageToken, 1000, nil)
	for _, o := range objects {
		content, readErr := from.ReadAll(ctx, o.Key)
		err = errors.Join(err, readErr, to.WriteAll(ctx, o.Key, content, nil))
	}
	return err
}

// verifyRestoreSealAndPrune must succeed at once: a fault ends before Kai's own attempts do.
func verifyRestoreSealAndPrune(ctx context.Context, c, direct Controller) error {
	const logged, records = 3, 5
	v, err := c.Verify(ctx, "", true)
	if err != nil || len(v.Faults) > 0 || v.Log == nil || v.Log.Records != logged || len(v.Log.Faults) > 0 {
		return fmt.Errorf("verify: %+v, log %+v, %v", v, v.Log, err)
	}
	plan, err := c.PlanRestore(ctx, RestoreOptions{RestoreOptions: merge, Time: new(time.Time), Older: true})
	if err != nil {
		return err
	}
	restored, err := c.Restore(ctx, plan)
	plan.Close()
	if err != nil || restored.Records != records {
		return fmt.Errorf("restore: %+v, %v", restored, err)
	}
	sealed, err := c.SealLost(ctx, lostOptions)
	if err != nil || sealed.Records != records {
		return fmt.Errorf("seal --lost: %+v, %v", sealed, err)
	}
	o := backup.PruneOptions{Keep: 1, Grace: time.Hour, Dependent: backup.LogPruner{}}
	if pruned, err := backup.Prune(ctx, c.Bucket, o); err != nil || !slices.Contains(pruned.Snapshots, "one") {
		return fmt.Errorf("prune: %+v, %v", pruned, err)
	}
	if v, err = direct.Verify(ctx, sealed.Snapshot, true); err != nil || len(v.Faults) > 0 || v.Records != records {
		return fmt.Errorf("after the prune: %+v, %v", v, err)
	}
	return nil
}

// TestCommandsThroughAFaultyProxy fails every fourth request in one way. The ways take turns.
func TestCommandsThroughAFaultyProxy(t *testing.T) {
	for name, start := range map[string]func(*testing.T) realServer{"s3": realS3, "gcs": realGCS} {
		t.Run(name, func(t *testing.T) {
			server, f, counter := start(t), newFixture(t, nil), new(faultyProxy)
			f.logged("one")
			if err := server.prepare(t, f, counter, "whole/")(); err != nil {
				t.Fatal(err)
			}
			var trials sync.WaitGroup
			running := make(chan struct{}, 16) // most of a trial's time is the wait between attempts
			for i := 0; i < len(counter.requests); i += 4 {
				way := proxyFaults[i%len(proxyFaults)]
				p := &faultyProxy{fault: way.fault, nth: i + 1}
				run := server.prepare(t, f, p, fmt.Sprint("trial", i, "/"))
				running <- struct{}{}
				trials.Go(func() {
					defer func() { <-running }()
					if err := run(); err != nil {
						t.Errorf("%s, %s: %v", p.victim(), way.name, err)
					}
				})
			}
			trials.Wait()
		})
	}
}
