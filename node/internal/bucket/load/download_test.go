package load

import (
	"context"
	"errors"
	"maps"
	"math"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/host/datadir"
	"kai/node/internal/storage/basefile"
	"kai/node/internal/test/testwait"
)

// copyingNode is a lazyNode with a scratch file, whose load waits for a call of finish.
type copyingNode struct {
	lazyNode
	dir    string
	file   *os.File
	room   atomic.Int64
	reads  atomic.Int64 // of packs
	finish func()
}

func startCopying(t *testing.T, room int64, wrap func(*os.File) Scratch) *copyingNode {
	n := &copyingNode{lazyNode: newLazyNode(t, 4_000), dir: t.TempDir()}
	var err error
	n.file, err = datadir.Scratch(n.dir)
	check(t, err)
	t.Cleanup(func() { _ = n.file.Close() })
	n.room.Store(room)
	var files atomic.Int64
	n.Room, n.Scratch = n.room.Load, func() (Scratch, error) {
		if files.Add(1) == 1 { // for the indexes
			return datadir.Scratch(n.dir)
		}
		return wrap(n.file), nil
	}
	*n.carry = func(_ context.Context, key string) error {
		if strings.HasSuffix(key, ".kp") {
			n.reads.Add(1)
		}
		return nil
	}
	held := heldLoad{n.replica, make(chan struct{}, 1), make(chan struct{})}
	n.Background = NewBackground(held)
	check(t, Load(t.Context(), n.Options))
	ended := make(chan error, 1)
	go func() { ended <- n.Background.Run(t.Context()) }()
	<-held.begun
	n.finish = func() {
		close(held.released)
		check(t, <-ended)
		stored := map[string]string{}
		n.scan(t, func(_ ring.Partition, key, enc []byte) { stored[string(key)] = string(enc) })
		if !maps.Equal(stored, n.want) {
			t.Errorf("%d of %d records are stored", len(stored), len(n.want))
		}
	}
	return n
}

// heldLoad delays the load's first batch, which follows the download.
type heldLoad struct {
	Deferrer
	begun, released chan struct{}
}

func (h heldLoad) Fill(ctx context.Context, p ring.Partition, bytes int) basefile.Sink {
	select {
	case h.begun <- struct{}{}:
	default:
	}
	select {
	case <-h.released:
	case <-ctx.Done():
	}
	return h.Deferrer.Fill(ctx, p, bytes)
}

// readAll reads all keys, lets the load end, and returns how many requests for packs that took.
func (n *copyingNode) readAll(t *testing.T) int64 {
	t.Helper()
	before := n.reads.Load()
	for key, enc := range n.want {
		if got := n.read(key); got != enc {
			t.Fatalf("%s is %q, want %q", key, got, enc)
		}
	}
	n.finish()
	return n.reads.Load() - before
}

func (n *copyingNode) closed() bool {
	_, err := n.file.Stat()
	return errors.Is(err, os.ErrClosed)
}

func plainFile(f *os.File) Scratch { return f }

func TestLookupsAndTheLoadReadTheCopy(t *testing.T) {
	n := startCopying(t, math.MaxInt64, plainFile)
	if names, err := os.ReadDir(n.dir); err != nil || len(names) > 0 {
		t.Errorf("a crash would leave %v (%v)", names, err)
	}
	if reads := n.readAll(t); reads > 0 || !n.closed() {
		t.Errorf("%d reads of packs after the download; the copy is freed: %v", reads, n.closed())
	}
}

type unwritable struct{ *os.File }

func (unwritable) WriteAt([]byte, int64) (int, error) { return 0, syscall.ENOSPC }

func TestBucketReplacesAnUnusableCopy(t *testing.T) {
	for name, start := range map[string]func(*testing.T) *copyingNode{
		"no room": func(t *testing.T) *copyingNode { return startCopying(t, 1<<20, plainFile) },
		"writes fail": func(t *testing.T) *copyingNode {
			return startCopying(t, math.MaxInt64, func(f *os.File) Scratch { return unwritable{f} })
		},
		"truncated": func(t *testing.T) *copyingNode {
			n := startCopying(t, math.MaxInt64, plainFile)
			check(t, n.file.Truncate(100_000))
			return n
		},
		"overwritten": func(t *testing.T) *copyingNode {
			n := startCopying(t, math.MaxInt64, plainFile)
			_, err := n.file.WriteAt(make([]byte, 100_000), 0)
			check(t, err)
			return n
		},
		"the disk fills up": func(t *testing.T) *copyingNode {
			n := startCopying(t, math.MaxInt64, plainFile)
			n.room.Store(0)
			testwait.Until(t, "the copy is freed", n.closed)
			return n
		},
	} {
		t.Run(name, func(t *testing.T) {
			if start(t).readAll(t) == 0 {
				t.Error("the bucket was not read")
			}
		})
	}
}

func TestDownloadYieldsToDelayedLookups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var d download
		d.running.Store(true)
		turn := d.turns(4<<20, math.MaxInt64)
		atOnce := func() (n int) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			defer cancel()
			for ; ; n++ {
				done, err := turn(ctx, 1<<20)
				if err != nil {
					return n
				}
				defer done()
			}
		}
		end := d.watchLookup()
		prompt := atOnce()
		time.Sleep(slowLookup)
		delayed := atOnce()
		end()
		if after := atOnce(); prompt != 4 || delayed != 1 || after != 4 {
			t.Errorf("%d requests at once beside a prompt lookup, %d beside a delayed one, %d after it",
				prompt, delayed, after)
		}
	})
}

func TestIndexFileDoesNotGrowWithTheLookups(t *testing.T) {
	n := newLazyNode(t, 400)
	n.Scratch = func() (Scratch, error) { return datadir.Scratch(t.TempDir()) }
	m, release, err := n.Snapshots.Open(t.Context(), "s", "test")
	check(t, err)
	defer release()
	reserve := func(context.Context, int64) (func(), error) { return func() {}, nil }
	x := newIndexes(n.Quarantine.o.Bucket, m, n.Options, 1, reserve) // with memory for a single group
	defer x.close()
	x.group = 1
	var sizes [2]int64
	for round := range sizes {
		for p := range ring.Partition(m.Partitions) {
			_, err := x.plan(t.Context(), t.Context(), lookupID{p: p})
			check(t, err)
		}
		sizes[round] = x.end.Load()
	}
	if sizes[0] == 0 || sizes[1] != sizes[0] {
		t.Errorf("the file has grown from %d to %d bytes", sizes[0], sizes[1])
	}
}
