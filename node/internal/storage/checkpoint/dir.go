package checkpoint

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"kai/node/durable"
)

// DirName is the subdirectory of the data directory that Dir uses.
const DirName = "handover"

// listingName holds a digest of the names, sizes and times of the store's files, as of NoteStoreFiles.
const listingName = "listing"

// Dir implements Files in a data directory.
type Dir struct {
	data      string
	untouched bool
}

// OpenDir must precede the opening of the store. It changes nothing.
func OpenDir(data string) *Dir {
	d := &Dir{data: data}
	noted, err := os.ReadFile(d.path(listingName))
	if err == nil {
		now, err := d.listing()
		d.untouched = err == nil && bytes.Equal(now, noted)
	}
	return d
}

func (d *Dir) path(name string) string { return filepath.Join(d.data, DirName, name) }

// listing returns a digest of the directories that hold records. It reads no file.
func (d *Dir) listing() ([]byte, error) {
	dirs, err := os.ReadDir(d.data)
	if err != nil {
		return nil, err
	}
	digest := sha256.New()
	for _, dir := range dirs {
		kind, _, _ := strings.Cut(dir.Name(), ".")
		if !slices.Contains([]string{"log", "table", "blobs", "base"}, kind) {
			continue
		}
		files, err := os.ReadDir(filepath.Join(d.data, dir.Name()))
		if err != nil {
			return nil, err
		}
		for _, file := range files {
			info, err := file.Info()
			if err != nil {
				return nil, err
			}
			_, _ = fmt.Fprintln(digest, dir.Name(), file.Name(), info.Size(), info.ModTime().UnixNano())
		}
	}
	return digest.Sum(nil), nil
}

// Untouched implements Files.
func (d *Dir) Untouched() bool { return d.untouched }

// NoteStoreFiles implements Files.
func (d *Dir) NoteStoreFiles() error {
	listing, err := d.listing()
	if err != nil {
		return err
	}
	return durable.WriteFile(d.path(listingName), listing, 0o640)
}

// Create implements Files.
func (d *Dir) Create(name string) (File, error) {
	if err := os.Mkdir(d.path(""), 0o750); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	return d.open(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC)
}

// Open implements Files.
func (d *Dir) Open(name string) (File, error) { return d.open(name, os.O_RDONLY) }

func (d *Dir) open(name string, flags int) (File, error) {
	f, err := os.OpenFile(d.path(name), flags, 0o640)
	if err != nil {
		return nil, err
	}
	return f, nil
}

// Remove implements Files.
func (d *Dir) Remove(name string) error { return os.Remove(d.path(name)) }

// Names implements Files.
func (d *Dir) Names() (names []string, err error) {
	entries, err := os.ReadDir(d.path(""))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names, err
}
