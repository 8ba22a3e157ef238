package backup

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"gocloud.dev/blob"
	"gocloud.dev/blob/driver"
	"gocloud.dev/gcerrors"
)

// conflictReply is what S3 answers if another request for the key is under way. That one may fail too.
var conflictReply = cannedServer{http.StatusConflict, "<Error><Code>ConditionalRequestConflict</Code></Error>"}

// conflictingBucket fails so many writes with the S3 client's error for conflictReply. Like gocloud since 0.51, it
// gives that error the code of a lost conditional write.
type conflictingBucket struct {
	*faultBucket
	conflicts int
	reply     error
}

func newConflictingBucket(t *testing.T, conflicts int) (*conflictingBucket, *Bucket) {
	client := s3.New(s3.Options{
		Region: "test", BaseEndpoint: aws.String("http://s3.invalid"), HTTPClient: conflictReply,
		Retryer: aws.NopRetryer{},
	})
	_, reply := client.PutObject(t.Context(), &s3.PutObjectInput{Bucket: new("kai"), Key: new("object")})
	stored, _ := newFaultBucket(1)
	c := &conflictingBucket{stored, conflicts, reply}
	return c, &Bucket{Bucket: blob.NewBucket(c)}
}

type failingWriter struct {
	io.Writer
	err error
}

func (w failingWriter) Close() error { return w.err }

func (b *conflictingBucket) NewTypedWriter(
	ctx context.Context, key, contentType string, o *driver.WriterOptions,
) (driver.Writer, error) {
	if b.conflicts > 0 {
		b.conflicts--
		return failingWriter{io.Discard, b.reply}, nil
	}
	return b.faultBucket.NewTypedWriter(ctx, key, contentType, o)
}

func (b *conflictingBucket) ErrorCode(err error) gcerrors.ErrorCode {
	if errors.Is(err, b.reply) {
		return gcerrors.FailedPrecondition
	}
	return b.faultBucket.ErrorCode(err)
}

func TestConflictIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, b := newConflictingBucket(t, 2)
		g := Generation{Name: "kai", Number: 1, Cluster: "c"}
		check(t, g.Wake(t.Context(), b, 1))
		if h, err := g.Hibernation(t.Context(), b); err != nil || h.Number != 2 {
			t.Errorf("the claim was reported as written, but the hibernation is %+v: %v", h, err)
		}
	})
}

func TestLastingConflictIsNoAnswer(t *testing.T) {
	g := Generation{Name: "kai", Number: 1, Cluster: "c"}
	for name, write := range map[string]func(context.Context, *Bucket) error{
		"wake":       func(ctx context.Context, b *Bucket) error { return g.Wake(ctx, b, 1) },
		"take over":  func(ctx context.Context, b *Bucket) error { return g.TakeOver(ctx, b, 1) },
		"hibernate":  func(ctx context.Context, b *Bucket) error { return g.Hibernate(ctx, b, 1, "one") },
		"conditions": conditional,
		"probe":      Probe,
	} {
		synctest.Test(t, func(t *testing.T) {
			_, mapped := newConflictingBucket(t, 100)
			for _, b := range []*Bucket{mapped, conflictReply.open(t)} {
				err := write(t.Context(), b)
				if err == nil || final(err) || !strings.Contains(err.Error(), "ConditionalRequestConflict") {
					t.Errorf("%s: %v", name, err)
				}
			}
		})
	}
}

// A server or a proxy may word a conflict differently.
func TestConditionalWriteLosesOnlyToAnObject(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, b := newConflictingBucket(t, 1)
		c.reply = errThere
		if err := putFirst(t.Context(), b, "claim", resumed{Format: Format}); err == nil || final(err) {
			t.Errorf("nothing is written, but the result is %v", err)
		}
	})
}
