package basefile

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"kai/node/internal/base/ring"
)

// heldDisk counts the writes that have begun, and holds them until release is closed.
type heldDisk struct {
	Disk
	writes  atomic.Int64
	release chan struct{}
}

func (d *heldDisk) Write(name string, data []byte) error {
	d.writes.Add(1)
	<-d.release
	return d.Disk.Write(name, data)
}

func TestSortsLeaveProcessorsFreeButWritesOverlap(t *testing.T) {
	path := Path(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		d, disk := newDirectory(t, path, 1<<20), &heldDisk{Disk: path, release: make(chan struct{})}
		d.disk = disk
		writers, sorted := int64(runtime.GOMAXPROCS(0)+16), make(chan struct{})
		var sorts atomic.Int64
		var running sync.WaitGroup
		for p := range ring.Partition(writers) {
			running.Go(func() {
				w := d.NewWriter(p)
				defer w.Close()
				w.Written = func(_, _ []byte) {
					sorts.Add(1)
					<-sorted
				}
				if err := w.Add([]byte("key"), []byte("record")); err != nil {
					t.Error(err)
				}
				if _, err := w.Finish(); err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		if want := int64(max(1, runtime.GOMAXPROCS(0)/2)); sorts.Load() != want {
			t.Errorf("%d writers sort at once, want %d", sorts.Load(), want)
		}
		close(sorted)
		synctest.Wait()
		if disk.writes.Load() != writers {
			t.Errorf("%d of %d files are written at once", disk.writes.Load(), writers)
		}
		close(disk.release)
		running.Wait()
	})
}
