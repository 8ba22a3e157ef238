package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"
	"gocloud.dev/blob"
	"gocloud.dev/gcerrors"
	"google.golang.org/api/googleapi"
)

// Sizes of what is written, and limits of what is read, in bytes.
const (
	packSize  = 4 << 20 // one PUT, so that nothing is left behind by an upload that stops, and is soon done with: sums, sending and receiving are work at a stretch
	minBuffer = 5 << 20 // the least that S3 takes for a part
	frameSize = 1 << 20
	maxPack   = 1 << 31
	maxRaw    = 1 << 30
)

// A snapshot's frame of records ends with the first leaf that brings it to leafFrameSize, so a leaf can be read alone.
// Smaller frames would compress worse, and each adds about 30 bytes to a table. A frame within a large leaf ends at
// recordFrameSize, unless one record is larger, and is divided into blocks for lookups.
const leafFrameSize, recordFrameSize = 12 << 10, 128 << 10

const (
	packsDir     = "packs/"
	snapshotsDir = "snapshots/"
)

func packKey(id PackID) string           { return packsDir + id.String()[:2] + "/" + id.String() + ".kp" }
func beginKey(snapshot string) string    { return snapshotsDir + snapshot + "/BEGIN" }
func manifestKey(snapshot string) string { return snapshotsDir + snapshot + "/MANIFEST" }
func partsDir(snapshot string) string    { return snapshotsDir + snapshot + "/parts/" }

// ErrDenied: the bucket is there, and refuses.
var ErrDenied = errors.New("permission denied")

// denied has err be ErrDenied if it means that. A refusal of GCS is NotFound to gocloud: who believed that would take snapshots that nobody may read for the moment, since their
// key is disabled for instance, for what is left of a removal, and remove the rest.
func denied(err error) error {
	var google *googleapi.Error
	switch {
	case errors.As(err, &google) && google.Code == http.StatusForbidden:
		return fmt.Errorf("%w: %s", ErrDenied, err.Error()) // not wrapped: its code must not be found
	case gcerrors.Code(err) == gcerrors.PermissionDenied:
		return fmt.Errorf("%w: %w", ErrDenied, err)
	}
	return err
}

// final tells errors that another try does not change.
func final(err error) bool {
	switch gcerrors.Code(err) {
	case gcerrors.NotFound, gcerrors.FailedPrecondition, gcerrors.InvalidArgument, gcerrors.PermissionDenied, gcerrors.Unimplemented, gcerrors.Canceled:
		return true
	}
	return errors.Is(err, ErrDamaged) || errors.Is(err, ErrDenied) || errors.Is(err, errNoBucket) ||
		errors.Is(err, errReplaced)
}

// timeout returns the timeout of a first attempt, given the one for a server. A directory has no connection to
// replace, and lists everything in one request, so it gets the longest at once.
func (b *Bucket) timeout(remote time.Duration) time.Duration {
	if b.As(new(dirBucket)) {
		return max(remote, maxTimeout)
	}
	return remote
}

// put writes an object; fresh: only if there is none of that name, and else the error is gcerrors.FailedPrecondition. A
// try whose answer was lost may have written it: so a fresh one that is there already with this content is no error.
func put(ctx context.Context, b *Bucket, key string, content []byte, fresh bool) error {
	// One buffer holds the object. That makes it one request, except that the S3 client switches to a multipart
	// upload at 16 MiB, which only a pack with a very large record or a very large manifest reaches.
	opts := &blob.WriterOptions{ContentType: "application/octet-stream", IfNotExist: fresh, BufferSize: max(minBuffer, len(content)+1)}
	err := b.Up.wait(ctx, int64(len(content)))
	if err != nil {
		return err
	}
	link := uplinkOf(b)
	err = retryWithin(ctx, b.timeout(link.timeout(len(content))), func(ctx context.Context, _ func()) error {
		if b.As(new(dirBucket)) {
			return b.Upload(ctx, key, bytes.NewReader(content), opts) // without MD5 sums, which nobody would look at
		}
		began := time.Now()
		err := b.WriteAll(ctx, key, content, opts)
		if err == nil {
			link.observe(len(content), time.Since(began))
		}
		return err
	})
	if fresh && gcerrors.Code(err) == gcerrors.FailedPrecondition {
		switch there, failed := get(ctx, b, key); {
		case failed == nil && bytes.Equal(there, content):
			return nil
		case failed != nil && !missing(failed):
			// Not wrapped, because a closed handle has the code FailedPrecondition too.
			err = fmt.Errorf("it exists, perhaps through this write: %s", failed.Error())
		case failed != nil:
			err = fmt.Errorf("the server refused to replace it, but it does not exist; try again: %s", err.Error())
		}
	}
	if err != nil {
		return fmt.Errorf("backup: write %s: %w", key, b.ofBucket(err))
	}
	return nil
}

// received counts downloaded bytes, and waits until the limit allows them.
func (b *Bucket) received(ctx context.Context, bytes int64) error {
	if b.Downloaded != nil {
		b.Downloaded.Add(bytes)
	}
	return b.Down.wait(ctx, bytes)
}

// get reads a whole object.
func get(ctx context.Context, b *Bucket, key string) (content []byte, err error) {
	err = retryWithin(ctx, firstTimeout, func(ctx context.Context, progress func()) error {
		r, err := b.NewReader(ctx, key, nil)
		if err != nil {
			return err
		}
		defer r.Close()
		if content, err = download(r, r.Size(), progress); err != nil {
			return err
		}
		return checkWhole(ctx, b, key, r, int64(len(content)))
	})
	if err != nil {
		return nil, fmt.Errorf("backup: read %s: %w", key, err)
	}
	return content, b.received(ctx, int64(len(content)))
}

// getRange reads a part of an object. What is too short is ErrDamaged.
func getRange(ctx context.Context, b *Bucket, key string, offset, length int64) (content []byte, err error) {
	if err := b.received(ctx, length); err != nil {
		return nil, err
	}
	err = retryWithin(ctx, firstTimeout, func(ctx context.Context, progress func()) error {
		r, err := b.NewRangeReader(ctx, key, offset, length, nil)
		if err != nil && !final(err) {
			return tooShort(ctx, b, key, offset+length, err) // some servers refuse what begins behind the end
		}
		if err != nil {
			return err
		}
		defer r.Close()
		content, err = download(r, length, progress)
		if err == nil && int64(len(content)) != length {
			// A connection that ended early is told by few servers.
			return tooShort(ctx, b, key, offset+length, fmt.Errorf("%d bytes instead of %d", len(content), length))
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("backup: read %s: %w", key, err)
	}
	return content, nil
}

// stat reads the attributes of an object.
func stat(ctx context.Context, b *Bucket, key string) (attributes *blob.Attributes, err error) {
	err = retry(ctx, func(ctx context.Context) (err error) {
		attributes, err = attributesOf(ctx, b, key)
		return err
	})
	return attributes, err
}

// tooShort is ErrDamaged if an object ends before end, and so another try would not help; else err.
func tooShort(ctx context.Context, b *Bucket, key string, end int64, err error) error {
	if a, failed := b.Attributes(ctx, key); failed == nil && a.Size < end {
		return fmt.Errorf("%w: it has %d bytes, not %d: %w", ErrDamaged, a.Size, end, err)
	}
	return err
}

var unzip, _ = zstd.NewReader(nil, zstd.WithDecoderConcurrency(0), zstd.WithDecoderMaxMemory(maxRaw))

// open checks a frame and returns what it holds.
func (b *Bucket) open(f Ref, frame []byte) (raw []byte, h header, err error) {
	if sumOf(frame) != f.Sum {
		return nil, h, fmt.Errorf("%w frame at %d of pack %s: its checksum does not match", ErrDamaged, f.Offset, f.Pack)
	}
	frame, err = b.Key.decrypt(frame)
	if err != nil {
		return nil, h, fmt.Errorf("frame at %d of pack %s: %w", f.Offset, f.Pack, err)
	}
	h, ok := headerOf(frame)
	if !ok {
		return nil, h, fmt.Errorf("%w frame at %d of pack %s: invalid header", ErrDamaged, f.Offset, f.Pack)
	}
	if h.signedOnly && b.unsigned {
		return nil, h, errStripped
	}
	raw, err = decompress(f, frame)
	return raw, h, err
}

// openBlock is open for a block that lies at an offset of its frame.
func (b *Bucket) openBlock(f Ref, stored, nonce []byte, offset int64) ([]byte, error) {
	if sumOf(stored) != f.Sum {
		return nil, fmt.Errorf("%w block at %d of pack %s: its checksum does not match", ErrDamaged, f.Offset, f.Pack)
	}
	plain, err := b.Key.decryptPart(stored, nonce, offset)
	if err != nil {
		return nil, fmt.Errorf("block at %d of pack %s: %w", f.Offset, f.Pack, err)
	}
	return decompress(f, plain)
}

func decompress(f Ref, frame []byte) ([]byte, error) {
	const slack = 32 // lets the decoder copy in whole words
	raw, err := unzip.DecodeAll(frame, make([]byte, 0, min(f.Raw, frameSize*2)+slack))
	if err != nil {
		return nil, fmt.Errorf("%w frame at %d of pack %s: %w", ErrDamaged, f.Offset, f.Pack, err)
	}
	if int64(len(raw)) != f.Raw {
		return nil, fmt.Errorf("%w frame at %d of pack %s: %d bytes instead of %d",
			ErrDamaged, f.Offset, f.Pack, len(raw), f.Raw)
	}
	return raw, nil
}

// snapshotOf takes the snapshot's id out of the name of a directory.
func snapshotOf(key string) string {
	return strings.TrimSuffix(strings.TrimPrefix(key, snapshotsDir), "/")
}
