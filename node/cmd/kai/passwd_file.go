package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"kai/node/durable"
	"kai/node/internal/base/secure"
	"kai/node/internal/base/textfile"
)

const (
	// lockWait bounds the wait for other runs of updateFile, each of which needs milliseconds.
	lockWait = 30 * time.Second
	lockPoll = 10 * time.Millisecond
)

// accessAttributes are the extended attributes that decide who may read a file on Linux.
var accessAttributes = []string{"system.posix_acl_access", "security.selinux"}

// updateFile replaces a file of secrets with the result of change, atomically and durably. It follows symbolic links,
// and keeps the file's owner and permissions. If the file is missing, it creates one that only its owner can read.
// Concurrent calls take turns, also in different processes.
func updateFile(ctx context.Context, path string, change func(old []byte) ([]byte, error)) (created bool, err error) {
	if path, err = followLinks(path); err != nil {
		return false, err
	}
	dir, err := lockDirectory(ctx, filepath.Dir(path)) // a lock on the file would not outlast its replacement
	if err != nil {
		return false, err
	}
	defer func() { _ = dir.Close() }()
	old, info, err := readForUpdate(path)
	if err != nil {
		return false, err
	}
	text, err := change(old)
	if err != nil {
		return false, err
	}
	if err := replaceFile(path, info, text); err != nil {
		return false, err
	}
	return info == nil, nil
}

// followLinks returns a path without symbolic links, whose last element need not exist.
func followLinks(path string) (string, error) {
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		dir, name := filepath.Split(path)
		dir, err := filepath.EvalSymlinks(dir + ".")
		return filepath.Join(dir, name), err
	}
	target, err := filepath.EvalSymlinks(path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", errors.New("it is a symbolic link to a missing file; name that file to create it")
	}
	return target, err
}

// lockDirectory returns the open directory, which stays locked until it is closed.
func lockDirectory(ctx context.Context, path string) (*os.File, error) {
	dir, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, lockWait, errors.New("another process holds the lock; try again"))
	defer cancel()
	for {
		if err = unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB); err == nil {
			return dir, nil
		}
		if errors.Is(err, unix.EWOULDBLOCK) {
			select {
			case <-time.After(lockPoll):
				continue
			case <-ctx.Done():
				err = context.Cause(ctx)
			}
		}
		_ = dir.Close()
		return nil, fmt.Errorf("cannot lock its directory: %w", err)
	}
}

// readForUpdate returns no info if the file does not exist.
func readForUpdate(path string) (text []byte, info fs.FileInfo, err error) {
	switch info, err = os.Stat(path); {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil, nil
	case err != nil:
		return nil, nil, err
	case !info.Mode().IsRegular():
		return nil, nil, errors.New("it is not a regular file; check its path")
	case info.Size() > secure.MaxFileBytes:
		return nil, nil, fmt.Errorf("it is larger than %d bytes; check its path", secure.MaxFileBytes)
	case info.Sys().(*syscall.Stat_t).Nlink > 1:
		return nil, nil, errors.New("it has other hard links, which would keep the old passwords; use symbolic links")
	}
	text, err = os.ReadFile(path)
	return textfile.Decode(text), info, err
}

// replaceFile renames a complete new file over path. old describes the existing file, and is nil if there is none.
func replaceFile(path string, old fs.FileInfo, text []byte) error {
	created := false
	err := durable.Replace(path, 0o600, func(f *os.File) error {
		created = true
		if old != nil {
			if err := copyAccess(f, path, old); err != nil {
				return fmt.Errorf("cannot keep its owner and permissions: %w; run the command as its owner or as root",
					err)
			}
		}
		_, err := f.Write(text)
		return err
	})
	switch {
	case !created:
		return fmt.Errorf("cannot create a file in its directory: %w; check the permissions, or update a copy",
			errors.Unwrap(err))
	case errors.Is(err, unix.EBUSY):
		return errors.New("it is mounted by itself and cannot be replaced; mount its directory instead")
	}
	return err
}

// copyAccess gives f the owner and permissions of the file at path. With others, a node might be unable to read it.
func copyAccess(f *os.File, path string, old fs.FileInfo) error {
	owner := old.Sys().(*syscall.Stat_t)
	if err := f.Chown(int(owner.Uid), int(owner.Gid)); err != nil {
		return errors.Unwrap(err)
	}
	for _, name := range accessAttributes {
		var err error
		switch want := extendedAttribute(path, name); {
		case bytes.Equal(want, extendedAttribute(f.Name(), name)):
		case want == nil: // f has inherited it from the directory
			err = unix.Fremovexattr(int(f.Fd()), name)
		default:
			err = unix.Fsetxattr(int(f.Fd()), name, want, 0)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return f.Chmod(old.Mode().Perm())
}

// extendedAttribute returns nil if the file or its file system has none of that name.
func extendedAttribute(path, name string) []byte {
	value := make([]byte, 64<<10) // the largest that Linux allows
	n, err := unix.Getxattr(path, name, value)
	if err != nil {
		return nil
	}
	return value[:n]
}
