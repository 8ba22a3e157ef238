package backup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"
	"sync"

	"gocloud.dev/blob"
)

// damagedDir holds one marker for each pack that was found damaged. A false marker only costs an upload.
const damagedDir = "damaged/"

var errPackChecksum = fmt.Errorf("%w: its checksum does not match its name", ErrDamaged)

// packOf parses the name of a pack or of its marker.
func packOf(key string) (id PackID, ok bool) {
	err := id.UnmarshalText([]byte(strings.TrimSuffix(path.Base(key), ".kp")))
	return id, err == nil
}

// checkPack reads a pack and compares it with its name. It needs no key, and does not hold the pack in memory.
func checkPack(ctx context.Context, b *Bucket, id PackID) error {
	hash := sha256.New()
	var size int64
	err := retryWithin(ctx, firstTimeout, func(ctx context.Context, progress func()) error {
		r, err := b.NewReader(ctx, packKey(id), nil)
		if err != nil {
			return err
		}
		defer func() { _ = r.Close() }()
		progress()
		hash.Reset()
		if size, err = io.Copy(hash, &progressReader{Reader: r, progress: progress}); err != nil {
			return err
		}
		return checkWhole(ctx, b, packKey(id), r, size)
	})
	if err != nil {
		return fmt.Errorf("backup: read %s: %w", packKey(id), err)
	}
	if err = b.received(ctx, size); err == nil && PackID(hash.Sum(nil)) != id {
		return fmt.Errorf("backup: %s: %w", packKey(id), errPackChecksum)
	}
	return err
}

func markDamaged(ctx context.Context, b *Bucket, id PackID) error {
	return put(ctx, b.Unlimited(), damagedDir+id.String(), []byte("Snapshots must not reuse this pack.\n"), true)
}

func markedDamaged(ctx context.Context, b *Bucket) (map[PackID]bool, error) {
	marked := map[PackID]bool{}
	err := list(ctx, b, damagedDir, false, func(o *blob.ListObject) error {
		if id, ok := packOf(o.Key); ok {
			marked[id] = true
		}
		return nil
	})
	return marked, err
}

// ReportDamage marks the damaged packs among faults, so that later snapshots upload their records again.
func ReportDamage(ctx context.Context, b *Bucket, faults []Fault) error {
	marked := map[PackID]bool{}
	for _, f := range faults {
		if id, ok := packOf(f.Object); ok && !marked[id] && errors.Is(f.Err, ErrDamaged) {
			marked[id] = true
			if err := markDamaged(ctx, b, id); err != nil {
				return err
			}
		}
	}
	if len(marked) > 0 {
		Notify(ctx, b)
	}
	return nil
}

// Unusable returns the packs of m that are missing, have the wrong size or are marked as damaged. It reads none.
func Unusable(ctx context.Context, b *Bucket, m *Manifest) (map[PackID]bool, error) {
	var marked map[PackID]bool
	var markersErr error
	var markers sync.WaitGroup
	markers.Go(func() { marked, markersErr = markedDamaged(ctx, b) })
	stored, err := packSizes(ctx, b, m)
	if markers.Wait(); err != nil || markersErr != nil {
		return nil, cmp.Or(err, markersErr)
	}
	unusable := map[PackID]bool{}
	for id, want := range m.Packs() {
		if size, ok := stored[id]; !ok || size != want || marked[id] {
			unusable[id] = true
		}
	}
	return unusable, nil
}
