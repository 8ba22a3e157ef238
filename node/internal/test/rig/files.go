//go:build linux

package rig

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"kai/backup"
)

// ReplaceFile changes a file in one step, as an operator should.
func ReplaceFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path+".new", []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(path+".new", path); err != nil {
		t.Fatal(err)
	}
}

// NewestManifest returns the manifest of the newest complete snapshot in a directory.
func NewestManifest(t *testing.T, dir string) *backup.Manifest {
	t.Helper()
	raw, err := backup.OpenDir(dir, false)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = raw.Close() }()
	all, err := backup.List(t.Context(), &backup.Bucket{Bucket: raw})
	if all = slices.DeleteFunc(all, func(s backup.Summary) bool { return !s.Complete() }); len(all) == 0 {
		t.Fatalf("the bucket has no snapshot: %v", err)
	}
	return all[len(all)-1].Manifest
}

// DamageRecords overwrites four bytes in the largest pack of m that holds records rather than tables. A pack can
// have frames that m does not use, so it takes the first place from the middle on that a restore needs.
func DamageRecords(t *testing.T, dir string, m *backup.Manifest) {
	t.Helper()
	packs := m.Packs()
	for _, e := range m.Entries {
		for _, table := range append(slices.Clone(e.Bases), e.Table) {
			delete(packs, table.Pack)
		}
	}
	var largest backup.PackID
	for id, size := range packs {
		if size > packs[largest] {
			largest = id
		}
	}
	paths, _ := filepath.Glob(filepath.Join(dir, "packs", "*", largest.String()+"*"))
	if len(paths) != 1 {
		t.Fatalf("found %d files for pack %s", len(paths), largest)
	}
	sound, err := os.ReadFile(paths[0])
	if err != nil {
		t.Fatal(err)
	}
	const places = 16
	for i := range places {
		content := slices.Clone(sound)
		copy(content[(places/2+i)%places*len(content)/places:], "????")
		if err := os.WriteFile(paths[0], content, 0o600); err != nil {
			t.Fatal(err)
		}
		if !restores(t, dir, m) {
			return
		}
	}
	t.Fatalf("a restore needs nothing of pack %s", largest)
}

// restores reports whether all records of m can be read. Those of an encrypted bucket cannot.
func restores(t *testing.T, dir string, m *backup.Manifest) bool {
	t.Helper()
	raw, err := backup.OpenDir(dir, false)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = raw.Close() }()
	_, err = backup.Restore(t.Context(), &backup.Bucket{Bucket: raw}, m, func(int) bool { return true }, false,
		func(context.Context, int, []backup.Item) error { return nil })
	return err == nil
}

// SmallDisk mounts a tmpfs of a few MiB for a node's data. It skips the test where that is forbidden.
func SmallDisk(t *testing.T, n *Node, megabytes int) {
	t.Helper()
	if err := os.MkdirAll(n.Data, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mount("e2e", n.Data, "tmpfs", 0, fmt.Sprintf("size=%dm", megabytes)); err != nil {
		t.Skipf("SKIPPED: this machine mounts no tmpfs: %v", err)
	}
	t.Cleanup(func() {
		n.Kill()
		if err := syscall.Unmount(n.Data, syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
}

// DamagedFile is the subject of a damage.
type DamagedFile struct {
	Path    string
	Earlier []string // where an earlier state of the file may be, and the oldest file of its kind

	// These are set by damages.
	Content []byte // without the zeros at its end
	Older   string // the first of earlier that differs from the file
}

// FileDamages change a file in place, except for those that remove or replace it.
var FileDamages = map[string]func(DamagedFile) error{
	"emptied": func(f DamagedFile) error { return os.Truncate(f.Path, 0) },
	"cut":     func(f DamagedFile) error { return os.Truncate(f.Path, int64(len(f.Content)*2/3)) },
	"flipped": func(f DamagedFile) error {
		// These are spread over the content, but spare the beginning and the end, whose damage is the easiest to find.
		var err error
		for part := 2; part < 14; part++ {
			at := len(f.Content) * part / 16
			err = errors.Join(err, Overwrite(f.Path, at, []byte{f.Content[at] ^ 1<<(part%8)}))
		}
		return err
	},
	"zeroed": func(f DamagedFile) error {
		return Overwrite(f.Path, len(f.Content)/2, make([]byte, min(4096, len(f.Content)/4+1)))
	},
	"removed": func(f DamagedFile) error { return os.RemoveAll(f.Path) },
	"older": func(f DamagedFile) error {
		return errors.Join(os.RemoveAll(f.Path), RunQuietly("cp", "-a", f.Older, f.Path))
	},
}

func Overwrite(path string, at int, data []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(data, int64(at))
	return errors.Join(err, f.Close())
}

// ShutDownExt4 stops the file system without flushing its journal or its data.
func ShutDownExt4(dir string) error {
	const shutdown, noLogFlush = 0x8004587d, 2 // EXT4_IOC_SHUTDOWN and EXT4_GOING_FLAGS_NOLOGFLUSH
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(unix.IoctlSetPointerInt(int(f.Fd()), shutdown, noLogFlush), f.Close())
}

// CopyTree copies the content of a directory, with its times. Zeros become holes, which makes log segments cheap.
func CopyTree(from, to string) error { return RunQuietly("cp", "-a", "--sparse=always", from+"/.", to) }
