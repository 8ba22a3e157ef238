package datactl

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Format is the format of a file of records.
type Format int

// The formats that ReadFile recognizes.
const (
	JSONLines Format = iota
	Dump
)

const (
	gzipMagic = "\x1f\x8b"
	// headBytes is how much of a file is examined to recognize it.
	headBytes = 4096
)

// foreignFormats are files that Kai does not read, by how they begin.
var foreignFormats = []struct{ magic, advice string }{
	{gzipMagic, "it is compressed twice; pipe it through gunzip"},
	{"\x28\xb5\x2f\xfd", "it is compressed with zstd; pipe it through zstd -dc"},
	{"\xfd7zXZ", "it is compressed with xz; pipe it through xz -dc"},
	{"BZh", "it is compressed with bzip2; pipe it through bzip2 -dc"},
	{"PK\x03\x04", "it is a zip archive; pipe it through funzip"},
	{"key=", "it lists keys without their values; use memcached-tool dump, or --from-memcached"},
}

// unrecognized is the error for a file from which no record is taken.
func unrecognized(why error) error {
	return fmt.Errorf("nothing was imported, because the input is neither JSON Lines nor the output of "+
		"memcached-tool dump: %w", why)
}

// ReadFile calls yield with each record of a file and its line number, or with what is wrong with it. The start of
// the file decides its format, which may be compressed with gzip. A byte order mark is skipped, and selects UTF-16 if
// it is that encoding's.
func ReadFile(r io.Reader, yield func(line int64, r Record, bad error) error) (Format, error) {
	raw := bufio.NewReader(r)
	magic, err := raw.Peek(len(gzipMagic))
	if err != nil && err != io.EOF {
		return JSONLines, err
	}
	if r = raw; string(magic) == gzipMagic {
		unzipped, err := gzip.NewReader(raw)
		if err != nil {
			return JSONLines, gzipError(err)
		}
		r = gzipReader{unzipped}
	}
	text := bufio.NewReaderSize(transform.NewReader(r, unicode.BOMOverride(transform.Nop)), 64<<10)
	head, err := text.Peek(headBytes)
	if err != nil && err != io.EOF {
		return JSONLines, err
	}
	for _, f := range foreignFormats {
		if bytes.HasPrefix(head, []byte(f.magic)) {
			return JSONLines, unrecognized(errors.New(f.advice))
		}
	}
	if isDump(head) {
		return Dump, readDump(text, yield)
	}
	return JSONLines, readLines(text, yield)
}

// gzipReader explains the errors of a damaged stream.
type gzipReader struct{ io.Reader }

func (r gzipReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if err != nil && err != io.EOF {
		err = gzipError(err)
	}
	return n, err
}

func gzipError(err error) error {
	return fmt.Errorf("cannot decompress the input: %v; check it with gzip -t, and import an intact copy", err)
}
