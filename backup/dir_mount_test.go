package backup

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"gocloud.dev/blob"
)

// mountedDir is a bucket whose path is a symbolic link, which stands for a mount.
type mountedDir struct {
	*Bucket
	t                       *testing.T
	link, share, mountPoint string
}

func newMountedDir(t *testing.T) *mountedDir {
	m := &mountedDir{t: t, link: filepath.Join(t.TempDir(), "bucket"), share: t.TempDir(), mountPoint: t.TempDir()}
	m.show(m.share)
	m.Bucket = m.open(m.link)
	return m
}

func (m *mountedDir) open(dir string) *Bucket {
	raw, err := OpenDir(dir, false)
	if err != nil {
		m.t.Fatal(err)
	}
	return &Bucket{Bucket: raw}
}

func (m *mountedDir) show(dir string) {
	if err := errors.Join(os.Symlink(dir, m.link+".new"), os.Rename(m.link+".new", m.link)); err != nil {
		m.t.Fatal(err)
	}
}

// A write below the mount point would be lost, and an empty listing would let a prune delete packs that are in use.
func TestDirFailsWhileItsMountIsGone(t *testing.T) {
	const key = "log/object"
	ctx := t.Context()
	ignore := func(*blob.ListObject) error { return nil }
	for name, request := range map[string]func(*Bucket) error{
		"create":  func(b *Bucket) error { return put(ctx, b, "log/new", []byte("x"), true) },
		"replace": func(b *Bucket) error { return put(ctx, b, key, []byte("x"), false) },
		"read":    func(b *Bucket) error { _, err := get(ctx, b, key); return err },
		"stat":    func(b *Bucket) error { _, err := stat(ctx, b, key); return err },
		"list":    func(b *Bucket) error { return list(ctx, b, "", false, ignore) },
		"delete":  func(b *Bucket) error { return drop(ctx, b, key) },
	} {
		t.Run(name, func(t *testing.T) {
			for _, strays := range [][]string{nil, {key}} {
				m := newMountedDir(t)
				below := m.open(m.mountPoint)
				for _, b := range []*Bucket{m.Bucket, below}[:1+len(strays)] {
					if err := put(ctx, b, key, []byte("old"), true); err != nil {
						t.Fatal(err)
					}
				}
				m.show(m.mountPoint)
				if err := request(m.Bucket); err == nil || missing(err) || IsDamage(err) {
					t.Errorf("with %v below the mount point, the result is %v", strays, err)
				}
				if found := names(t, below, ""); !slices.Equal(found, strays) {
					t.Errorf("the mount point has %v instead of %v", found, strays)
				}
				m.show(m.share)
				if err := request(m.Bucket); err != nil {
					t.Errorf("after the mount is back: %v", err)
				}
			}
		})
	}
}

func TestDirLosesItsMountDuringARequest(t *testing.T) {
	m := newMountedDir(t)
	w, err := m.NewWriter(t.Context(), "log/object", &blob.WriterOptions{ContentType: "text/plain"})
	if err != nil {
		t.Fatal(err)
	}
	unmount := func(func(any) bool) error { m.show(m.mountPoint); return nil }
	_, _, err = m.ListPage(t.Context(), blob.FirstPageToken, 1, &blob.ListOptions{BeforeList: unmount})
	if err == nil {
		t.Error("the listing has succeeded")
	}
	if err := w.Close(); err == nil {
		t.Error("the write has succeeded")
	}
}

// The roots of two file systems often have the same inode number.
func TestDirTellsFileSystemsApart(t *testing.T) {
	m := newMountedDir(t)
	if err := put(t.Context(), m.Bucket, clustersDir+"kai/1/FOUNDED", nil, true); err != nil {
		t.Fatal(err)
	}
	var d dirBucket
	m.As(&d)
	d.opened.Sys().(*syscall.Stat_t).Dev++
	if _, err := Names(t.Context(), m.Bucket); !errors.Is(err, errReplaced) {
		t.Errorf("a listing on another device: %v", err)
	}
}
