package web

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"time"
)

const (
	// maxBody limits the body of a route that takes only parameters.
	maxBody = 64 << 10
	// maxRecordsBody limits the body of a restore, which is streamed. The kai command sends 1 MiB and one record.
	maxRecordsBody = 256 << 20
	// lingerTimeout bounds how long the server discards a refused body, so that its sender gets the reply, not a reset.
	lingerTimeout = time.Second
)

func errTooLarge(limit int64) error {
	if limit == maxRecordsBody {
		return fmt.Errorf("the request body exceeds %d MiB: send the records in smaller requests", limit>>20)
	}
	return fmt.Errorf("the request body exceeds %d KiB: this route takes only a few parameters", limit>>10)
}

func (r route) takesRecords() bool { return strings.HasPrefix(r.path, "/api/restore") }

// limitBody bounds r.Body, and returns false if it has refused the request. It reads a small body in advance, so that
// no handler acts on the first part of an oversized one, and a multipart form never reaches the disk.
func limitBody(w http.ResponseWriter, r *http.Request, route route) bool {
	limit := int64(maxBody)
	if route.takesRecords() {
		limit = maxRecordsBody
	}
	switch {
	case r.ContentLength == 0:
		return true
	case r.ContentLength > limit:
		refuseUnread(w, r, http.StatusRequestEntityTooLarge, errTooLarge(limit))
		return false
	}
	r.Body = &countedBody{ReadCloser: http.MaxBytesReader(nil, r.Body, limit)}
	if route.takesRecords() {
		return true
	}
	body, err := io.ReadAll(r.Body)
	switch {
	case isOverLimit(r):
		refuseUnread(w, r, http.StatusRequestEntityTooLarge, errTooLarge(limit))
	case err != nil:
		refuseUnread(w, r, http.StatusBadRequest, fmt.Errorf("cannot read the request body: %w", err))
	default:
		r.Body = io.NopCloser(bytes.NewReader(body))
	}
	return err == nil
}

// countedBody remembers how much was read, and whether the limit ended that.
type countedBody struct {
	io.ReadCloser
	bytes     atomic.Int64
	overLimit atomic.Bool
}

func (b *countedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.bytes.Add(int64(n))
	if _, over := err.(*http.MaxBytesError); over {
		b.overLimit.Store(true)
	}
	return n, err
}

func isOverLimit(r *http.Request) bool {
	body, ok := r.Body.(*countedBody)
	return ok && body.overLimit.Load()
}

// skipBody makes the server reply without waiting for the rest of r's body, and then close the connection.
func skipBody(w http.ResponseWriter, r *http.Request) {
	if r.ContentLength != 0 {
		w.Header().Set("Connection", "close")
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(lingerTimeout)) // else the server's applies
	}
}

func refuseUnread(w http.ResponseWriter, r *http.Request, code int, err error) {
	skipBody(w, r)
	refuse(w, code, err)
}
