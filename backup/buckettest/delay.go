package buckettest

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// DistantS3 is S3 behind a proxy that holds each request for delay. It also returns the number of requests so far.
func DistantS3(t testing.TB, delay time.Duration) (bucketURL string, requests *atomic.Int64) {
	prefix, endpoint, _ := strings.Cut(S3(t), "endpoint=")
	target, err := url.Parse(endpoint)
	if err != nil {
		t.Fatal(err)
	}
	transport := &http.Transport{MaxIdleConnsPerHost: 128, DisableCompression: true}
	proxy := httputil.NewSingleHostReverseProxy(target) // it keeps the Host header, which is signed
	proxy.Transport, requests = transport, new(atomic.Int64)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		time.Sleep(delay)
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(func() {
		server.Close()
		transport.CloseIdleConnections()
	})
	return prefix + "endpoint=" + server.URL, requests
}
