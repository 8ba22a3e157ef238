package store

import (
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"kai/node/internal/storage/sliced"
	"kai/node/internal/test/memstore"
)

// meteredDisk records the most bytes that one sync has covered, by the extension of the file.
type meteredDisk struct {
	Disk
	mu   sync.Mutex
	most map[string]int
}

type meteredFile struct {
	File
	disk     *meteredDisk
	kind     string
	unsynced int
}

func newMeteredDisk() *meteredDisk {
	return &meteredDisk{Disk: emptyDisk(), most: map[string]int{}}
}

func (d *meteredDisk) Create(name string, size int64) (File, error) {
	f, err := d.Disk.Create(name, size)
	if err != nil || strings.HasPrefix(name, sparePrefix) {
		return f, err
	}
	return &meteredFile{File: f, disk: d, kind: filepath.Ext(name)}, nil
}

func (f *meteredFile) WriteAt(p []byte, off int64) (int, error) {
	f.unsynced += len(p)
	return f.File.WriteAt(p, off)
}

func (f *meteredFile) Sync() error {
	f.disk.mu.Lock()
	f.disk.most[f.kind] = max(f.disk.most[f.kind], f.unsynced)
	f.disk.mu.Unlock()
	f.unsynced = 0
	return f.File.Sync()
}

func TestBlobsAreSyncedInSlices(t *testing.T) {
	for _, size := range []int{100 << 10, 3 * sliced.MaxBytes} {
		synctest.Test(t, func(t *testing.T) {
			disk := newMeteredDisk()
			s, stop := running(t, Options{
				Disk: disk, Table: memstore.NewTable(), ReserveBytes: -1,
				MaxRecordBytes: 4 * sliced.MaxBytes, SegmentBytes: 4 * sliced.MaxBytes,
			})
			for i := range 3 * sliced.MaxBytes / size {
				put(t, s, numberedKey(i), 1, size)
			}
			stop()
			if most := disk.most[newBlobSuffix]; most == 0 || most > sliced.MaxBytes {
				t.Errorf("with values of %d bytes, a sync has covered %d", size, most)
			}
		})
	}
}

func TestBaseFilesAreSyncedInSlices(t *testing.T) {
	disk := newMeteredDisk()
	if err := (givenDisk{disk}).Write("1.base", make([]byte, 3*sliced.MaxBytes)); err != nil {
		t.Fatal(err)
	}
	if most := disk.most[".base"]; most == 0 || most > sliced.MaxBytes {
		t.Errorf("a sync has covered %d bytes", most)
	}
}
