package datactl

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"

	"kai/node/internal/base/textfile"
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
	if string(magic) != gzipMagic {
		return readText(raw, yield)
	}
	// Text that makes no sense may be the effect of a damaged gzip file, which is then the cause to report.
	unzipped := &gzipReader{from: raw}
	var stopped error
	format, err := readText(unzipped, func(line int64, r Record, bad error) error {
		if errors.As(bad, new(damage)) && unzipped.finish() != nil {
			return nil // damage ends a dump
		}
		stopped = yield(line, r, bad)
		return stopped
	})
	if stopped != nil {
		return format, stopped
	}
	return format, cmp.Or(unzipped.finish(), err)
}

// readText is ReadFile for a file that is not compressed.
func readText(r io.Reader, yield func(line int64, r Record, bad error) error) (Format, error) {
	text := bufio.NewReaderSize(textfile.NewReader(r), 64<<10)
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
