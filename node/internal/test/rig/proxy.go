//go:build linux

package rig

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
)

// NewUpstream returns a reverse proxy for an S3 server, and a function that closes its idle connections.
func NewUpstream(endpoint string) (_ http.Handler, closeIdle func(), _ error) {
	target, err := url.Parse(endpoint)
	if err != nil {
		return nil, nil, err
	}
	transport := &http.Transport{MaxIdleConnsPerHost: 128, DisableCompression: true}
	proxy := httputil.NewSingleHostReverseProxy(target) // it keeps the Host header, which is signed
	proxy.Transport = transport
	return proxy, transport.CloseIdleConnections, nil
}

// DetachRequest reads a request in full, so that it is executed even if its sender goes away, as a bucket does.
func DetachRequest(r *http.Request) (*http.Request, context.CancelFunc, error) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), Slow)
	r = r.WithContext(ctx)
	r.Body = io.NopCloser(bytes.NewReader(body))
	r.Header.Del("Expect")
	return r, cancel, nil
}
