package frozen

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/klauspost/compress/zstd"
)

// Extension ends the name of an archive.
const Extension = ".tar.zst"

const (
	// contentsName is the first entry of an archive.
	contentsName = "contents.json"
	// sizeRecord is the PAX record with a file's size. Logs are preallocated, so an entry omits the zeros at its end.
	sizeRecord = "KAI.size"
)

// Pack writes an archive of c and all that is in dir. It keeps the exact times of the files, because the bucket dates
// its objects by them, and a node trusts its checkpoint files only if the other files have not changed.
func Pack(archive, dir string, c Contents) error {
	contents, err := json.Marshal(c)
	if err != nil {
		return err
	}
	var packed bytes.Buffer
	compressor, err := zstd.NewWriter(&packed, zstd.WithEncoderLevel(zstd.SpeedBestCompression))
	if err != nil {
		return err
	}
	w := tar.NewWriter(compressor)
	if err := writeEntry(w, &tar.Header{Name: contentsName, Mode: 0o644}, contents); err != nil {
		return err
	}
	err = fs.WalkDir(os.DirFS(dir), ".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		return packFile(w, dir, name)
	})
	if err := errors.Join(err, w.Close(), compressor.Close()); err != nil {
		return err
	}
	return os.WriteFile(archive, packed.Bytes(), 0o644)
}

func packFile(w *tar.Writer, dir, name string) error {
	path := filepath.Join(dir, name)
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	h := &tar.Header{Name: name, Mode: int64(info.Mode().Perm()), ModTime: info.ModTime(), Format: tar.FormatPAX}
	if info.IsDir() {
		h.Typeflag = tar.TypeDir
		return w.WriteHeader(h)
	}
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	h.PAXRecords = map[string]string{sizeRecord: strconv.Itoa(len(content))}
	return writeEntry(w, h, bytes.TrimRight(content, "\x00"))
}

func writeEntry(w *tar.Writer, h *tar.Header, content []byte) error {
	h.Size = int64(len(content))
	if err := w.WriteHeader(h); err != nil {
		return err
	}
	_, err := w.Write(content)
	return err
}

// Describe returns the contents of an archive without unpacking it.
func Describe(archive string) (Contents, error) {
	return read(archive, func(*tar.Reader) error { return nil })
}

// Unpack recreates the files of an archive in dir.
func Unpack(archive, dir string) (Contents, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return Contents{}, err
	}
	defer func() { _ = root.Close() }()
	return read(archive, func(r *tar.Reader) error {
		for {
			h, err := r.Next()
			if errors.Is(err, io.EOF) {
				return nil
			} else if err != nil {
				return err
			}
			if err := unpackFile(root, h, r); err != nil {
				return err
			}
		}
	})
}

// read decodes the first entry of an archive, and passes the others to rest.
func read(archive string, rest func(*tar.Reader) error) (c Contents, err error) {
	packed, err := os.ReadFile(archive)
	if err != nil {
		return c, err
	}
	decompressor, err := zstd.NewReader(bytes.NewReader(packed), zstd.WithDecoderConcurrency(1))
	if err != nil {
		return c, err
	}
	defer decompressor.Close()
	r := tar.NewReader(decompressor)
	if _, err = r.Next(); err == nil {
		decoder := json.NewDecoder(r)
		decoder.DisallowUnknownFields() // a renamed field would silently turn its check off
		err = decoder.Decode(&c)
	}
	if err == nil {
		err = rest(r)
	}
	if err != nil {
		return c, fmt.Errorf("cannot read %s: %w", archive, err)
	}
	return c, nil
}

func unpackFile(root *os.Root, h *tar.Header, content io.Reader) error {
	mode := h.FileInfo().Mode().Perm()
	if h.Typeflag == tar.TypeDir {
		return root.Mkdir(h.Name, mode)
	}
	size, err := strconv.ParseInt(h.PAXRecords[sizeRecord], 10, 64)
	if err != nil {
		return err
	}
	f, err := root.OpenFile(h.Name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, mode)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, content)
	return errors.Join(err, f.Truncate(size), f.Close(), root.Chtimes(h.Name, time.Time{}, h.ModTime))
}
