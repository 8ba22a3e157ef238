package load

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
)

const (
	// slowLookup is the time after which a lookup counts as delayed by the download. It exceeds a bucket's latency.
	slowLookup = 200 * time.Millisecond
	// roomEvery is the time between two checks of the free space.
	roomEvery = time.Second
)

var errNoRoomForCopy = errors.New("the disk has no room for it")

// Scratch is a temporary file. Closing it frees its space, and so does a crash.
type Scratch interface {
	backup.CopyFile
	io.Closer
}

// download keeps a local copy of this node's share of the snapshot, from which lookups and the load read.
type download struct {
	copy    atomic.Pointer[backup.Copy] // nil while there is none
	bytes   atomic.Int64                // of the requests that have ended
	running atomic.Bool
	whole   atomic.Bool // the download has succeeded
	// delayed counts the lookups that have been waiting for longer than slowLookup.
	delayed atomic.Int64
}

// cached returns an opener whose buckets read from the copy, while there is one.
func (d *download) cached(open opener) opener {
	return func(ctx context.Context) (*backup.Bucket, error) {
		b, err := open(ctx)
		if err != nil {
			return nil, err
		}
		return b.WithCopy(d.copy.Load()), nil
	}
}

// complete reports whether the load can expect to find everything in the copy.
func (d *download) complete() bool { return d.whole.Load() && d.copy.Load() != nil }

// watchLookup counts a lookup as delayed from slowLookup on, until end is called.
func (d *download) watchLookup() (end func()) {
	if !d.running.Load() {
		return func() {}
	}
	timer := time.AfterFunc(slowLookup, func() { d.delayed.Add(1) })
	return func() {
		if !timer.Stop() {
			d.delayed.Add(-1)
		}
	}
}

// turns lets requests of up to window bytes run at once, and all of them take up to room bytes. While a lookup is
// delayed, one runs at a time: the link's bandwidth then goes mostly to lookups, and the download still ends.
func (d *download) turns(window, room int64) backup.CopyTurn {
	free := semaphore.NewWeighted(window)
	return func(ctx context.Context, bytes int64) (func(), error) {
		if room -= bytes; room < 0 {
			return nil, errNoRoomForCopy
		}
		weight := min(max(bytes, window/maxDownloads), window)
		if d.delayed.Load() > 0 {
			weight = window
		}
		if err := free.Acquire(ctx, weight); err != nil {
			return nil, err
		}
		return func() {
			d.bytes.Add(bytes)
			free.Release(weight)
		}, nil
	}
}

// maxDownloads bounds the concurrent requests for small ranges.
const maxDownloads = 16

// startDownload copies the unloaded partitions of m. It closes ended when the copy is complete or has been given up.
// drop stops the download and frees the copy.
func (b *Background) startDownload(ctx context.Context, m *backup.Manifest) (ended chan struct{}, drop func()) {
	ended = make(chan struct{})
	var share int64
	for _, p := range b.unloaded() {
		share += m.Entries[p].Bytes
	}
	file, room, err := b.openScratch(share)
	if err != nil {
		b.o.Logger.Info("loading without a local copy of the snapshot", "reason", err)
		close(ended)
		return ended, func() {}
	}
	var warned atomic.Bool
	local := backup.NewCopy(file, func(err error) {
		if b.download.copy.Load() != nil && !warned.Swap(true) {
			b.o.Logger.Warn("cannot use a part of the snapshot's local copy; reading the bucket instead", "error", err)
		}
	})
	b.download.copy.Store(local)
	b.download.running.Store(true)
	ctx, cancel := context.WithCancel(ctx)
	var tasks sync.WaitGroup
	tasks.Go(func() {
		defer close(ended)
		defer b.download.running.Store(false)
		b.fillCopy(ctx, local, m, room)
	})
	tasks.Go(func() {
		for beat.Sleep(ctx, roomEvery) && b.o.Room() >= share {
		}
		if ctx.Err() == nil {
			b.o.Logger.Info("deleting the local copy of the snapshot, because the disk is filling up")
		}
		cancel()
		b.download.copy.Store(nil)
		_ = file.Close() // its content no longer matters
	})
	return ended, func() {
		cancel()
		tasks.Wait()
	}
}

// openScratch returns a file for the copy, and the bytes that it may take. Twice the share stays free for the load.
func (b *Background) openScratch(share int64) (file Scratch, room int64, err error) {
	if b.o.Scratch == nil {
		return nil, 0, errors.ErrUnsupported
	}
	if room = b.o.Room() - 2*share; room <= 0 {
		return nil, 0, errNoRoomForCopy
	}
	file, err = b.o.Scratch()
	return file, room, err
}

func (b *Background) fillCopy(ctx context.Context, local *backup.Copy, m *backup.Manifest, room int64) {
	began := time.Now()
	bucket, err := b.o.Quarantine.o.Bucket(ctx)
	if err == nil {
		unloaded := func(p int) bool { return b.replica.Unloaded(ring.Partition(p)) }
		err = local.Download(ctx, bucket, m, unloaded, b.download.turns(b.o.BufferBytes, room))
	}
	b.download.whole.Store(err == nil)
	switch {
	case err == nil:
		b.o.Logger.Info("snapshot downloaded", "snapshot", m.Snapshot, "bytes", b.download.bytes.Load(),
			"took", time.Since(began).Round(time.Millisecond).String())
	case ctx.Err() == nil:
		b.o.Logger.Warn("cannot finish the local copy of the snapshot; reading the rest from the bucket", "error", err)
	}
}
