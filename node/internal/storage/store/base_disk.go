package store

import (
	"errors"

	"kai/node/internal/storage/sliced"
)

// givenDisk keeps base files on Options.Disk.
type givenDisk struct{ Disk }

// Prepare implements basefile.Disk.
func (givenDisk) Prepare() error { return nil }

// Write implements basefile.Disk. Only a rename makes a name durable.
func (d givenDisk) Write(name string, data []byte) error {
	f, err := d.Create("new-"+name, 0)
	if err != nil {
		return err
	}
	if _, err = sliced.NewWriter(f).WriteAt(data, 0); err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		_ = d.Remove("new-" + name) // or the next start does
		return err
	}
	return d.Rename("new-"+name, name)
}

// ReadAt implements basefile.Disk.
func (d givenDisk) ReadAt(name string, b []byte, off int64) error {
	f, err := d.Open(name)
	if err != nil {
		return err
	}
	if n, err := f.ReadAt(b, off); n < len(b) {
		return errors.Join(err, f.Close())
	}
	return f.Close()
}

// Map implements basefile.Disk with a copy.
func (d givenDisk) Map(name string, off, size int64) ([]byte, func(), error) {
	b := make([]byte, size-off)
	return b, func() {}, d.ReadAt(name, b, off)
}
