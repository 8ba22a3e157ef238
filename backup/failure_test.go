package backup

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"gocloud.dev/blob"
	"gocloud.dev/blob/driver"
	"gocloud.dev/blob/s3blob"
)

// droppingBucket fails so many listings as the clouds' clients do when a connection closes without a reply.
type droppingBucket struct {
	*faultBucket
	drops int
}

func (b *droppingBucket) ListPaged(ctx context.Context, o *driver.ListOptions) (*driver.ListPage, error) {
	if b.drops > 0 {
		b.drops--
		return nil, &url.Error{Op: "Get", URL: o.Prefix, Err: io.EOF}
	}
	return b.faultBucket.ListPaged(ctx, o)
}

func TestDroppedConnectionDoesNotEndAListing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stored, healthy := newFaultBucket(1)
		take(t, healthy, "one", newHeld(10, 10))
		dropping := &droppingBucket{faultBucket: stored, drops: tries + 1}
		b := &Bucket{Bucket: blob.NewBucket(dropping)}
		if ids, err := Names(t.Context(), b); err == nil {
			t.Errorf("every attempt failed, but the listing is %q", ids)
		}
		if ids, err := Names(t.Context(), b); err != nil || !slices.Equal(ids, []string{"one"}) {
			t.Errorf("after one failed attempt: %q, %v", ids, err)
		}
	})
}

// cannedServer is an HTTP client that gets the same reply to every request.
type cannedServer struct {
	status int
	body   string
}

func (s cannedServer) Do(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	w.WriteHeader(s.status)
	if r.Method != http.MethodHead {
		w.Body.WriteString(s.body)
	}
	return w.Result(), nil
}

func (s cannedServer) open(t *testing.T) *Bucket {
	client := s3.New(s3.Options{
		Region: "test", BaseEndpoint: aws.String("http://s3.invalid"), UsePathStyle: true, HTTPClient: s,
		Retryer: aws.NopRetryer{},
	})
	b, err := s3blob.OpenBucket(t.Context(), client, "kai", nil)
	if err != nil {
		t.Fatal(err)
	}
	return &Bucket{Bucket: blob.PrefixedBucket(b, "prefix/")}
}

func TestS3ReplyThatIsNoLastPage(t *testing.T) {
	const start = "<ListBucketResult><Name>kai</Name>"
	for body, complete := range map[string]bool{
		"":                                      false,
		`<?xml version="1.0"?>`:                 false,
		"<html><body>Maintenance</body></html>": false,
		start:                                   false,
		start + "<IsTruncated>true</IsTruncated><NextMarker>a</NextMarker></ListBucketResult>": false,
		start + "<IsTruncated>false</IsTruncated></ListBucketResult>":                          true,
		start + "</ListBucketResult>":                                                          true,
	} {
		synctest.Test(t, func(t *testing.T) {
			_, err := Names(t.Context(), cannedServer{http.StatusOK, body}.open(t))
			if (err == nil) != complete || missing(err) {
				t.Errorf("%q: %v", body, err)
			}
		})
	}
}

func TestOnlyNoSuchKeyIsAMissingObject(t *testing.T) {
	for body, absent := range map[string]bool{
		"<Error><Code>NoSuchKey</Code></Error>":    true,
		"<Error><Code>NoSuchBucket</Code></Error>": false,
		"default backend - 404":                    false,
		"<html><hr></html>":                        false,
		"":                                         false,
	} {
		synctest.Test(t, func(t *testing.T) {
			checkAbsence(t, body, cannedServer{http.StatusNotFound, body}.open(t), absent)
		})
	}
}

// checkAbsence checks a bucket that finds nothing. Either single objects are absent, or every request fails.
func checkAbsence(t *testing.T, name string, b *Bucket, absent bool) {
	t.Helper()
	ctx := t.Context()
	if _, err := SealOf(ctx, b, "kai", 1); (err == nil) != absent || IsDamage(err) {
		t.Errorf("%q, read: %v", name, err)
	}
	if _, err := ReadOptional(ctx, b, "object"); (err == nil) != absent || IsDamage(err) {
		t.Errorf("%q, optional read: %v", name, err)
	}
	if _, err := IsComplete(ctx, b, "one"); (err == nil) != absent || IsDamage(err) {
		t.Errorf("%q, stat: %v", name, err)
	}
	if _, err := Names(ctx, b); err == nil || IsDamage(err) {
		t.Errorf("%q, list: %v", name, err)
	}
	if err := put(ctx, b, "object", []byte("x"), false); err == nil || IsDamage(err) {
		t.Errorf("%q, write: %v", name, err)
	}
}

func TestDirectoryThatIsGoneIsNotEmpty(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "bucket")
	opened, err := OpenDir(dir, true)
	if err == nil {
		err = os.Remove(dir)
	}
	if err != nil {
		t.Fatal(err)
	}
	b := &Bucket{Bucket: opened}
	checkAbsence(t, "a directory", b, false)
	if err := drop(t.Context(), b, "object"); err == nil {
		t.Error("an object was deleted")
	}
}

func TestDirectoryThatCannotBeReadIsNotEmpty(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var d dirBucket
		newMountedDir(t).As(&d)
		if err := os.Symlink("loop", filepath.Join(d.root, "loop")); err != nil { // unlike permissions, it stops root
			t.Fatal(err)
		}
		if !d.holds("loop/") {
			t.Error("a listing would omit the directory")
		}
		if err := drop(t.Context(), &Bucket{Bucket: blob.NewBucket(d)}, "loop/object"); err == nil {
			t.Error("an object was deleted")
		}
	})
}
