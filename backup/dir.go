package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"gocloud.dev/blob"
	"gocloud.dev/blob/driver"
	"gocloud.dev/gcerrors"

	"kai/node/durable"
)

// OpenDir opens a directory as a bucket, whose objects are its files. With create, it creates a missing directory.
// Writes are durable and atomic, and only one of several conditional writes succeeds, also among machines that mount
// the directory. The file system must have hard links. Requests fail while the path leads to another directory.
func OpenDir(dir string, create bool) (*blob.Bucket, error) {
	if create {
		if err := durable.MkdirAll(dir, 0o700); err != nil {
			return nil, err
		}
	}
	info, err := os.Stat(dir)
	if err != nil {
		return nil, err
	}
	if !info.IsDir() {
		return nil, fmt.Errorf("%s is not a directory", dir)
	}
	root := filepath.Clean(dir)
	opened, err := statRoot(root)
	if err != nil {
		return nil, err
	}
	return blob.NewBucket(dirBucket{root: root, opened: opened}), nil
}

// dirBucket is why gocloud's fileblob is not used: that never syncs, and of two that write what must not be there, both may, even in one process.
type dirBucket struct {
	root   string
	opened fs.FileInfo // the directory that root led to at first
}

const (
	// hidden begins the names of files that are not objects (yet).
	hidden = durable.TempPrefix
	// staleAfter is when such a file is what a writer left that was killed: whoever lists it removes it.
	staleAfter = 24 * time.Hour
)

var errName = errors.New("invalid object name for a directory bucket")

// path is the file of an object. Names that a path could not hold are refused: Kai uses none.
func (d dirBucket) path(key string) (string, error) {
	if !fs.ValidPath(key) || key == "." || strings.ContainsAny(key, "\\\x00") || strings.HasPrefix(key, hidden) || strings.Contains(key, "/"+hidden) {
		return "", fmt.Errorf("%w: %q", errName, key)
	}
	return filepath.Join(d.root, filepath.FromSlash(key)), nil
}

// ErrorCode implements driver.Bucket.
func (dirBucket) ErrorCode(err error) gcerrors.ErrorCode {
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return gcerrors.NotFound
	case errors.Is(err, fs.ErrExist):
		return gcerrors.FailedPrecondition
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		return gcerrors.PermissionDenied
	case errors.Is(err, errName):
		return gcerrors.InvalidArgument
	case errors.Is(err, errors.ErrUnsupported):
		return gcerrors.Unimplemented
	case errors.Is(err, context.Canceled):
		return gcerrors.Canceled
	case errors.Is(err, context.DeadlineExceeded):
		return gcerrors.DeadlineExceeded
	}
	return gcerrors.Unknown
}

// As implements driver.Bucket.
func (d dirBucket) As(i any) bool {
	own, ok := i.(*dirBucket)
	if ok {
		*own = d
	}
	return ok
}

// ErrorAs implements driver.Bucket.
func (dirBucket) ErrorAs(error, any) bool { return false }

// Close implements driver.Bucket.
func (dirBucket) Close() error { return nil }

// Attributes implements driver.Bucket.
func (d dirBucket) Attributes(_ context.Context, key string) (*driver.Attributes, error) {
	path, err := d.path(key)
	if err != nil {
		return nil, err
	}
	var info fs.FileInfo
	err = d.inRoot(func() (err error) {
		info, err = os.Stat(path)
		return err
	})
	if err != nil {
		return nil, err
	}
	if info.IsDir() {
		return nil, fs.ErrNotExist
	}
	return &driver.Attributes{Size: info.Size(), ModTime: info.ModTime()}, nil
}

// ListPaged implements driver.Bucket: everything is one page.
func (d dirBucket) ListPaged(ctx context.Context, o *driver.ListOptions) (*driver.ListPage, error) {
	page := &driver.ListPage{}
	dir := o.Prefix[:strings.LastIndex(o.Prefix, "/")+1] // what lies outside has another prefix
	if dir != "" {
		if _, err := d.path(strings.TrimSuffix(dir, "/")); err != nil {
			return nil, err
		}
	}
	if o.Delimiter != "" && o.Delimiter != "/" {
		return nil, fmt.Errorf("delimiter %q: %w", o.Delimiter, errors.ErrUnsupported)
	}
	var start listStart
	if o.BeforeList != nil {
		if err := o.BeforeList(start.as); err != nil {
			return nil, err
		}
	}
	if err := d.inRoot(func() error { return d.list(ctx, dir, o.Prefix+string(start), o, page) }); err != nil {
		return nil, err
	}
	slices.SortFunc(page.Objects, func(a, b *driver.ListObject) int { return strings.Compare(a.Key, b.Key) })
	return page, nil
}

func (s *listStart) as(i any) bool {
	p, ok := i.(**listStart)
	if ok {
		*p = s
	}
	return ok
}

// list adds what lies in dir, which ends in a slash, or is empty. It skips the names before start.
func (d dirBucket) list(ctx context.Context, dir, start string, o *driver.ListOptions, page *driver.ListPage) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	entries, err := os.ReadDir(filepath.Join(d.root, filepath.FromSlash(dir)))
	if err = d.absent(err); errors.Is(err, fs.ErrNotExist) {
		return nil // nothing there, or removed meanwhile
	}
	if err != nil {
		return err
	}
	for _, e := range entries {
		key := dir + e.Name()
		if strings.HasPrefix(e.Name(), hidden) {
			if info, err := e.Info(); err == nil && !e.IsDir() && time.Since(info.ModTime()) > staleAfter {
				_ = os.Remove(filepath.Join(d.root, filepath.FromSlash(key)))
			}
			continue
		}
		if e.IsDir() {
			switch key += "/"; {
			case !strings.HasPrefix(key, o.Prefix) && !strings.HasPrefix(o.Prefix, key):
			case key < start && !strings.HasPrefix(start, key):
			case o.Delimiter == "":
				if err := d.list(ctx, key, start, o, page); err != nil {
					return err
				}
			case d.holds(key):
				page.Objects = append(page.Objects, &driver.ListObject{Key: key, IsDir: true})
			}
			continue
		}
		if !strings.HasPrefix(key, o.Prefix) || key < start {
			continue
		}
		info, err := e.Info()
		if err = d.absent(err); errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		page.Objects = append(page.Objects, &driver.ListObject{Key: key, Size: info.Size(), ModTime: info.ModTime()})
	}
	return nil
}

// holds tells whether any object may lie in dir, or in a directory there.
func (d dirBucket) holds(dir string) bool {
	entries, err := os.ReadDir(filepath.Join(d.root, filepath.FromSlash(dir)))
	if err != nil && !errors.Is(d.absent(err), fs.ErrNotExist) {
		return true // whoever looks inside gets the error
	}
	return slices.ContainsFunc(entries, func(e os.DirEntry) bool {
		return !strings.HasPrefix(e.Name(), hidden) && (!e.IsDir() || d.holds(dir+e.Name()+"/"))
	})
}

type dirReader struct {
	io.Reader
	*os.File
	attributes driver.ReaderAttributes
}

func (r *dirReader) Read(b []byte) (int, error)           { return r.Reader.Read(b) }
func (r *dirReader) Attributes() *driver.ReaderAttributes { return &r.attributes }
func (r *dirReader) As(any) bool                          { return false }

// NewRangeReader implements driver.Bucket.
func (d dirBucket) NewRangeReader(_ context.Context, key string, offset, length int64, _ *driver.ReaderOptions) (driver.Reader, error) {
	path, err := d.path(key)
	if err != nil {
		return nil, err
	}
	var f *os.File
	err = d.inRoot(func() (err error) {
		f, err = os.Open(path)
		return err
	})
	if err != nil {
		_ = f.Close() // it is nil, unless the last check has failed
		return nil, err
	}
	info, err := f.Stat()
	if err == nil && info.IsDir() {
		err = fs.ErrNotExist
	}
	if err == nil {
		_, err = f.Seek(offset, io.SeekStart)
	}
	if err != nil {
		_ = f.Close()
		return nil, err
	}
	r := &dirReader{Reader: f, File: f, attributes: driver.ReaderAttributes{Size: info.Size(), ModTime: info.ModTime()}}
	if length >= 0 {
		r.Reader = io.LimitReader(f, length)
	}
	return r, nil
}

// dirWriter holds what is written until Close: Kai's objects are small, or in memory anyway.
type dirWriter struct {
	bytes.Buffer
	whole *bytes.Reader // of Upload, instead
	ctx   context.Context
	d     dirBucket
	path  string
	fresh bool
}

// NewTypedWriter implements driver.Bucket.
func (d dirBucket) NewTypedWriter(ctx context.Context, key, _ string, o *driver.WriterOptions) (driver.Writer, error) {
	path, err := d.path(key)
	if err != nil {
		return nil, err
	}
	return &dirWriter{ctx: ctx, d: d, path: path, fresh: o.IfNotExist}, nil
}

// Upload implements driver.Uploader: what is in memory is written from there.
func (w *dirWriter) Upload(r io.Reader) (err error) {
	if whole, ok := r.(*bytes.Reader); ok {
		w.whole = whole
		return nil
	}
	_, err = w.ReadFrom(r)
	return err
}

// Close writes the object.
func (w *dirWriter) Close() error {
	for try := 0; ; try++ {
		if err := w.ctx.Err(); err != nil {
			return err
		}
		// Who deletes the last object of a directory takes that away, perhaps between two steps here.
		if err := w.d.inRoot(w.write); !errors.Is(err, fs.ErrNotExist) || try == 100 {
			return err
		}
	}
}

func (w *dirWriter) write() error {
	if err := w.d.makeDir(filepath.Dir(w.path)); err != nil {
		return err
	}
	content := w.whole
	if content == nil {
		content = bytes.NewReader(w.Bytes())
	}
	if _, err := content.Seek(0, io.SeekStart); err != nil {
		return err
	}
	install := durable.Replace
	if w.fresh {
		install = durable.Publish
	}
	return install(w.path, 0o600, func(f *os.File) error {
		// The file can get its name only in the directory that it is in, so no object appears below a mount point.
		if err := w.d.checkRoot(); err != nil {
			return err
		}
		w.d.give(f.Name())
		_, err := content.WriteTo(f)
		return err
	})
}

// makeDir makes a directory, and those above it as far as the root, on disk.
func (d dirBucket) makeDir(dir string) error {
	if _, err := os.Stat(dir); err == nil || dir == d.root || len(dir) <= len(d.root) {
		return err
	}
	if err := d.makeDir(filepath.Dir(dir)); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o700); err == nil {
		d.give(dir)
	} else if !errors.Is(err, fs.ErrExist) {
		return err
	}
	return durable.SyncDir(filepath.Dir(dir))
}

// give has what root has made belong to whom the bucket does: commands are run by root, and nodes by others, who must read it.
func (d dirBucket) give(path string) {
	if os.Geteuid() != 0 {
		return
	}
	if info, err := os.Stat(d.root); err == nil {
		if owner, ok := info.Sys().(*syscall.Stat_t); ok {
			_ = os.Lchown(path, int(owner.Uid), int(owner.Gid)) // a file server may forbid it
		}
	}
}

// Copy implements driver.Bucket.
func (dirBucket) Copy(context.Context, string, string, *driver.CopyOptions) error {
	return errors.ErrUnsupported
}

// Delete implements driver.Bucket. Directories that it leaves empty go, too.
func (d dirBucket) Delete(_ context.Context, key string, _ *driver.DeleteOptions) error {
	path, err := d.path(key)
	if err != nil {
		return err
	}
	return d.inRoot(func() error { return d.remove(path) })
}

func (d dirBucket) remove(path string) error {
	if info, err := os.Stat(path); err != nil {
		return err
	} else if info.IsDir() {
		return fs.ErrNotExist
	}
	if err := os.Remove(path); err != nil {
		return err
	}
	// Otherwise a power cut could bring back a manifest whose packs were deleted after it.
	if err := durable.SyncDir(filepath.Dir(path)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for dir := filepath.Dir(path); len(dir) > len(d.root); dir = filepath.Dir(dir) {
		if os.Remove(dir) != nil { // there is something in it
			break
		}
	}
	return nil
}

// SignedURL implements driver.Bucket.
func (dirBucket) SignedURL(context.Context, string, *driver.SignedURLOptions) (string, error) {
	return "", errors.ErrUnsupported
}
