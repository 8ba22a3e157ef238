package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io/fs"
	"time"
)

type file struct {
	name string
	mode fs.FileMode
	data []byte
}

// tarball returns a gzipped tar archive of files below root. It includes their parent directories, which dpkg requires.
func tarball(root string, modified time.Time, files []file) ([]byte, error) {
	var buf bytes.Buffer
	compressed := gzip.NewWriter(&buf)
	archive := tar.NewWriter(compressed)
	add := func(kind byte, f file) error {
		err := archive.WriteHeader(&tar.Header{
			Typeflag: kind, Name: f.name, Mode: int64(f.mode), Size: int64(len(f.data)),
			ModTime: modified, Uname: "root", Gname: "root", Format: tar.FormatGNU,
		})
		if err == nil {
			_, err = archive.Write(f.data)
		}
		return err
	}
	seen := map[string]bool{}
	for _, f := range files {
		f.name = root + "/" + f.name
		for i, c := range f.name {
			if dir := f.name[:i+1]; c == '/' && !seen[dir] {
				seen[dir] = true
				if err := add(tar.TypeDir, file{name: dir, mode: 0o755}); err != nil {
					return nil, err
				}
			}
		}
		if err := add(tar.TypeReg, f); err != nil {
			return nil, err
		}
	}
	err := errors.Join(archive.Close(), compressed.Close())
	return buf.Bytes(), err
}

// ar returns an archive in the common ar format, the container of a Debian package: see deb(5).
func ar(modified time.Time, files []file) []byte {
	out := []byte("!<arch>\n")
	for _, f := range files {
		out = fmt.Appendf(out, "%-16s%-12d%-6d%-6d%-8o%-10d`\n", f.name, modified.Unix(), 0, 0, f.mode, len(f.data))
		out = append(out, f.data...)
		if len(f.data)%2 == 1 {
			out = append(out, '\n')
		}
	}
	return out
}
