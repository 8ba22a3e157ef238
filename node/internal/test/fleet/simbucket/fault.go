package simbucket

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"syscall"
)

// Op is a kind of request.
type Op string

// The requests that Kai makes.
const (
	List   Op = "list"
	Read   Op = "read"
	Stat   Op = "stat"
	Write  Op = "write"
	Delete Op = "delete"
)

// Request describes a request that may be about to fail.
type Request struct {
	Op Op
	// Key is the object's name, or the prefix of a listing.
	Key string
	// Continued is true for a page of a listing other than the first.
	Continued bool
}

// Fault is a way in which a request through the S3 or the GCS client fails.
type Fault string

const (
	// None lets the request succeed.
	None Fault = ""
	// Dropped closes the connection before the request has any effect. The error wraps io.EOF.
	Dropped Fault = "dropped"
	// Reset breaks the connection in the middle of a page, a download or an upload.
	Reset Fault = "reset"
	// Throttled refuses the request.
	Throttled Fault = "throttled"
	// Short ends a download halfway without an error, as the end of a connection does if the reply states no length. A
	// page gets one name and the token of the next page.
	Short Fault = "short"
	// Unanswered closes the connection after a write or a deletion has taken effect. The error wraps io.EOF.
	Unanswered Fault = "unanswered"
	// Repeated is Unanswered with a client that tries again by itself. A conditional write then fails against its own
	// object, and a deletion finds nothing.
	Repeated Fault = "repeated"
	// NoBucket answers a listing or a write with the code of a missing object, as gocloud does for a missing bucket.
	NoBucket Fault = "no bucket"
)

var (
	errThrottled = errors.New("503 slow down")
	errNoBucket  = errors.New("404 no such bucket")
)

// FaultsOf returns the faults that a request can meet.
func FaultsOf(r Request) (faults []Fault) {
	for _, f := range []Fault{Dropped, Reset, Throttled, Short, Unanswered, Repeated, NoBucket} {
		if f.Affects(r) {
			faults = append(faults, f)
		}
	}
	return faults
}

// Affects reports whether a request can meet the fault.
func (f Fault) Affects(r Request) bool {
	switch f {
	case Short:
		return r.Op == List || r.Op == Read
	case Unanswered, Repeated:
		return r.Op == Write || r.Op == Delete
	case NoBucket:
		return r.Op == List || r.Op == Write
	}
	return f != None
}

// refuses reports whether the request fails before the bucket has looked at it.
func (f Fault) refuses(r Request) bool {
	return f == Dropped || f == Throttled || f == NoBucket || f == Reset && r.Op != List && r.Op != Read
}

// Err returns the fault's error, wrapped as by net/http and the clients. It is nil if the fault causes none.
func (f Fault) Err() error {
	switch f {
	case Dropped, Unanswered:
		return fmt.Errorf("request send failed: %w", &url.Error{Op: "Do", URL: "sim://bucket", Err: io.EOF})
	case Reset:
		return fmt.Errorf("transfer failed: %w", &net.OpError{Op: "read", Net: "tcp", Err: syscall.ECONNRESET})
	case Throttled:
		return errThrottled
	case NoBucket:
		return errNoBucket
	}
	return nil
}

// body returns what a download of data delivers.
func (f Fault) body(data []byte) io.Reader {
	switch half := bytes.NewReader(data[:len(data)/2]); f {
	case Reset:
		return io.MultiReader(half, failingReader{f.Err()})
	case Short:
		return half
	}
	return bytes.NewReader(data)
}

type failingReader struct{ err error }

func (r failingReader) Read([]byte) (int, error) { return 0, r.err }
