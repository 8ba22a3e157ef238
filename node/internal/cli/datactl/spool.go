package datactl

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
)

// spoolMemory bounds a listing that is kept in memory because no temporary file can be created, as in Kai's image.
const spoolMemory = 256 << 20

// spool stores a whole listing, and then passes its keys to use.
func spool(list func(yield func(listed) error) error, use func(listed) error) error {
	file, err := os.CreateTemp("", "kai-keys-")
	if err != nil {
		memory := &memorySpool{free: spoolMemory, full: err}
		if err := writeListing(memory, list); err != nil {
			return err
		}
		return readListing(io.MultiReader(memory.parts...), use)
	}
	_ = os.Remove(file.Name()) // now, so that no keys are left behind if the command is killed
	defer func() { _ = file.Close() }()
	if err := writeListing(file, list); err != nil {
		return err
	}
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return spoolError(err)
	}
	return readListing(file, use)
}

type memorySpool struct {
	parts []io.Reader
	free  int
	full  error
}

func (m *memorySpool) Write(p []byte) (int, error) {
	if len(p) > m.free {
		return 0, m.full
	}
	m.free -= len(p)
	m.parts = append(m.parts, bytes.NewReader(bytes.Clone(p)))
	return len(p), nil
}

func writeListing(to io.Writer, list func(yield func(listed) error) error) error {
	w := bufio.NewWriterSize(to, 64<<10)
	err := list(func(l listed) error {
		_, err := fmt.Fprintf(w, "key=%s exp=%d cas=%s size=%d\n",
			url.PathEscape(string(l.key)), l.expires, l.cas, l.size)
		return spoolError(err)
	})
	if err != nil {
		return err
	}
	return spoolError(w.Flush())
}

func readListing(from io.Reader, use func(listed) error) error {
	lines := bufio.NewScanner(from)
	for lines.Scan() {
		l, err := parseListed(lines.Bytes())
		if err != nil {
			return spoolError(errors.New("it is damaged"))
		}
		if err := use(l); err != nil {
			return err
		}
	}
	return spoolError(lines.Err())
}

func spoolError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("cannot keep the list of keys in a temporary file: %w; set TMPDIR to a directory with space",
		err)
}
