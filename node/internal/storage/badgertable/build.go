package badgertable

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/pb"
	"github.com/dgraph-io/ristretto/v2/z"

	"kai/node/durable"
)

const (
	// wholeName is a file that marks the directory of a finished Build.
	wholeName = "WHOLE"
	// buildBuffer is how much of a stream is handed to Badger at once.
	buildBuffer = 1 << 20
)

// Build is a table that is written from sorted rows, in a directory beside the one in use. Its user calls Discard, or
// Finish and then Table.Replace.
type Build struct {
	db       *badger.DB
	w        *badger.StreamWriter
	dir      string
	pieceLen int
}

// Build begins a table that is to replace t.
func (t *Table) Build() (*Build, error) {
	old := t.current.Load().dir
	n := 1
	if v, err := strconv.Atoi(strings.TrimPrefix(filepath.Base(old), "table.")); err == nil {
		n = v + 1
	}
	dir := filepath.Join(t.opts.Dir, "table."+strconv.Itoa(n))
	if err := os.RemoveAll(dir); err != nil {
		return nil, err
	}
	if err := durable.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	bo := badgerOptions(dir, &t.opts).WithNumCompactors(0) // nothing would check their work
	b := &Build{dir: dir, pieceLen: pieceLen(bo)}
	var err error
	if b.db, err = badger.Open(bo); err != nil {
		b.Discard()
		return nil, err
	}
	b.w = b.db.NewStreamWriter()
	if err := b.w.Prepare(); err != nil {
		b.Discard()
		return nil, err
	}
	return b, nil
}

// Dir is the directory of the build. Open removes it unless the build has replaced the table.
func (b *Build) Dir() string { return b.dir }

// MaxValue is the length of the longest value that a Stream takes.
func (b *Build) MaxValue() int { return b.pieceLen }

// Stream is a range of keys of a Build that overlaps no other. It is for one goroutine.
type Stream struct {
	b   *Build
	id  uint32
	buf *z.Buffer
}

// Stream returns the stream with a number.
func (b *Build) Stream(id int) *Stream {
	return &Stream{b: b, id: uint32(id), buf: z.NewBuffer(buildBuffer+buildBuffer/8, "store.Build")}
}

// Add buffers a row, and reports whether Write is due. Badger ends the process unless the keys ascend.
func (s *Stream) Add(key, value []byte) (due bool) {
	badger.KVToBuffer(&pb.KV{Key: key, Value: value, Version: 1, StreamId: s.id}, s.buf)
	return s.buf.LenNoPadding() >= buildBuffer
}

// End buffers the end of the stream. Write and Release follow.
func (s *Stream) End() { badger.KVToBuffer(&pb.KV{StreamId: s.id, StreamDone: true}, s.buf) }

// Write hands the buffered rows to Badger. It may wait for the disk.
func (s *Stream) Write() error {
	defer s.buf.Reset()
	return s.b.w.Write(s.buf)
}

// Release frees the buffer.
func (s *Stream) Release() error { return s.buf.Release() }

// Finish makes the build durable. All its streams have ended.
func (b *Build) Finish() error {
	if err := b.w.Flush(); err != nil {
		return withoutKeys(err)
	}
	b.w = nil
	err := b.db.Close()
	b.db = nil
	return err
}

// Discard removes the build.
func (b *Build) Discard() {
	if b.w != nil {
		b.w.Cancel()
	}
	if b.db != nil {
		_ = b.db.Close()
	}
	_ = os.RemoveAll(b.dir)
}

// Replace makes a finished build, with rows added, the table's contents. It is not called concurrently with Apply.
func (t *Table) Replace(b *Build, rows []Row) error {
	built, err := openBadger(b.dir, t.opts)
	if err != nil {
		return err
	}
	if err := built.Apply(rows); err != nil {
		return errors.Join(err, built.Close())
	}
	if err := writeWhole(b.dir); err != nil {
		return errors.Join(err, built.Close())
	}
	old := t.current.Swap(built.current.Load())
	t.pieces, t.last = built.pieces, built.last
	for old.users.Load() > 0 {
		time.Sleep(time.Millisecond) // readers of named values
	}
	// The next start removes what cannot be removed now.
	_ = old.Close()
	_ = os.RemoveAll(old.dir)
	return nil
}

func writeWhole(dir string) error {
	f, err := os.OpenFile(filepath.Join(dir, wholeName), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return err
	}
	return errors.Join(durable.SyncDir(dir), durable.SyncDir(filepath.Dir(dir)))
}

// tableDir returns the directory of the table that is in use, in dir, and removes those that are not.
func tableDir(dir string) (string, error) {
	current := filepath.Join(dir, "table")
	files, err := os.ReadDir(dir) // not Glob: dir may have a name that is a pattern
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	number := func(name string) int {
		after, ok := strings.CutPrefix(filepath.Base(name), "table.")
		n, err := strconv.Atoi(after)
		if !ok || err != nil {
			return 0
		}
		return n
	}
	var all []string
	for _, f := range files { // not a copy that somebody has put beside them, such as table.bak
		if f.Name() == "table" || number(f.Name()) > 0 {
			all = append(all, filepath.Join(dir, f.Name()))
		}
	}
	for _, name := range all {
		switch _, err := os.Stat(filepath.Join(name, wholeName)); {
		case err != nil && !errors.Is(err, fs.ErrNotExist): // this may be the table in use, which must not be removed
			return "", err
		case err == nil && number(name) > number(current):
			current = name
		}
	}
	if err := durable.MkdirAll(current, 0o700); err != nil {
		return "", err
	}
	for _, name := range all {
		if name != current {
			if err := os.RemoveAll(name); err != nil {
				return "", err
			}
		}
	}
	return current, nil
}
