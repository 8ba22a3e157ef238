package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"kai/node/internal/frontend/users"
)

func runPasswd(ctx context.Context, password string, args ...string) (code int, stdout, stderr string) {
	var out, errs bytes.Buffer
	a := app{stdin: strings.NewReader(password + "\n"), stdout: &out, stderr: &errs}
	code = a.main(ctx, append([]string{"passwd"}, args...))
	return code, out.String(), errs.String()
}

// setNewPassword gives a user of the file a generated password, and returns it with what the command said.
func setNewPassword(t *testing.T, path string, args ...string) (password, stderr string) {
	t.Helper()
	password = newSecret()
	code, stdout, stderr := runPasswd(t.Context(), password, append(args, "--fast", "--file", path)...)
	if code != exitOK || stdout != "" || strings.Contains(stderr, password) {
		t.Errorf("exit code %d: %q, %q", code, stdout, stderr)
	}
	return password, stderr
}

func canLogIn(t *testing.T, path, name, password string) bool {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	table, err := users.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	_, ok, _ := table.Check(t.Context(), []byte(name), []byte(password))
	return ok
}

func TestPasswdOutputCanBeAppended(t *testing.T) {
	password, path := newSecret(), textFile(t, "reports:b7Wn2eLs9aQd")
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	a := app{stdin: strings.NewReader(password), stdout: f, stderr: t.Output()}
	a.main(t.Context(), []string{"passwd", "shop", "--fast"})
	if !canLogIn(t, path, "reports", "b7Wn2eLs9aQd") || !canLogIn(t, path, "shop", password) {
		t.Error("a user is locked out")
	}
	_, out, stderr := runPasswd(t.Context(), password, "shop", "--fast")
	if !strings.HasPrefix(out, "hashed shop ") || strings.Count(out, "\n") != 1 || stderr != "" {
		t.Errorf("a pipe gets %q, with %q", out, stderr)
	}
}

func TestPasswdWarns(t *testing.T) {
	for password, want := range map[string]string{
		"abc": "can be guessed", "abababababababab": "can be guessed", "$(kai keygen)": "not expanded",
		"shop:J0cZq1xk4mVt": "USER:", "J0cZq1xk4mVt ": "white space", newSecret(): "--fast",
	} {
		code, out, stderr := runPasswd(t.Context(), password, "shop")
		if code != exitOK || !strings.Contains(out, fmt.Sprint(":", users.Iterations, ":")) ||
			!strings.Contains(stderr, want) || strings.Contains(stderr, password) {
			t.Errorf("%q: exit code %d: %q, %q", password, code, out, stderr)
		}
	}
	if code, out, _ := runPasswd(t.Context(), "a long password that I made up", "shop", "--fast"); code != exitUsage {
		t.Errorf("--fast: exit code %d: %q", code, out)
	}
}

func TestPasswdRotatesAPassword(t *testing.T) {
	path := filepath.Join(t.TempDir(), "users")
	first, said := setNewPassword(t, path, "shop")
	if info, err := os.Stat(path); err != nil || info.Mode() != 0o600 || !strings.Contains(said, "all keys") {
		t.Fatalf("%v, %v, %q", info, err, said)
	}
	second, _ := setNewPassword(t, path, "shop", "--keep")
	if !canLogIn(t, path, "shop", first) || !canLogIn(t, path, "shop", second) {
		t.Error("--keep does not leave both passwords")
	}
	runPasswd(t.Context(), second, "shop", "--fast", "--file", path)
	if canLogIn(t, path, "shop", first) || !canLogIn(t, path, "shop", second) {
		t.Error("the earlier password is not replaced")
	}
}

func TestPasswdKeepsLinksOwnerAndMode(t *testing.T) {
	path, link := textFile(t, "reports:b7Wn2eLs9aQd"), filepath.Join(t.TempDir(), "link")
	uid, gid := os.Getuid(), os.Getgid()
	if uid == 0 {
		uid, gid = 1234, 5678
	}
	if err := errors.Join(os.Symlink(path, link), os.Chown(path, uid, gid), os.Chmod(path, 0o440)); err != nil {
		t.Fatal(err)
	}
	password, _ := setNewPassword(t, link, "shop")
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	if owner := info.Sys().(*syscall.Stat_t); info.Mode() != 0o440 || int(owner.Uid) != uid || int(owner.Gid) != gid {
		t.Errorf("mode %v, owner %d:%d", info.Mode(), owner.Uid, owner.Gid)
	}
	if target, _ := os.Readlink(link); target != path || !canLogIn(t, path, "shop", password) {
		t.Errorf("the link points to %q, or its target lacks the user", target)
	}
}

func TestPasswdKeepsTheAccessControlList(t *testing.T) {
	const name, version, nobody = "system.posix_acl_access", 2, 1<<32 - 1
	type entry struct {
		Tag, Permissions uint16
		ID               uint32
	}
	// This is user::rw-, user:1234:r--, group::---, mask::r--, other::---.
	acl, _ := binary.Append([]byte{version, 0, 0, 0}, binary.LittleEndian,
		[]entry{{1, 6, nobody}, {2, 4, 1234}, {4, 0, nobody}, {16, 4, nobody}, {32, 0, nobody}})
	path := textFile(t, "reports:b7Wn2eLs9aQd\n")
	if err := unix.Setxattr(path, name, acl, 0); err != nil {
		t.Skipf("the file system has no access control lists: %v", err)
	}
	setNewPassword(t, path, "shop")
	if got := extendedAttribute(path, name); !bytes.Equal(got, acl) {
		t.Errorf("got %x, want %x", got, acl)
	}
}

func TestConcurrentPasswdLosesNoUser(t *testing.T) {
	path := filepath.Join(t.TempDir(), "users")
	var passwords [16]string
	var runs sync.WaitGroup
	for i := range passwords {
		runs.Go(func() { passwords[i], _ = setNewPassword(t, path, fmt.Sprint("app", i)) })
	}
	runs.Wait()
	for i, password := range passwords {
		if !canLogIn(t, path, fmt.Sprint("app", i), password) {
			t.Errorf("app%d is lost", i)
		}
	}
	if entries, _ := os.ReadDir(filepath.Dir(path)); len(entries) != 1 {
		t.Errorf("the directory has %v", entries)
	}
}

func TestFailedPasswdChangesNothing(t *testing.T) {
	const broken, valid = "reports:b7Wn2eLs9aQd\nread-only report\n", "reports:b7Wn2eLs9aQd\n"
	dir := t.TempDir()
	in := func(name string) string { return filepath.Join(dir, name) }
	err := errors.Join(os.WriteFile(in("broken"), []byte(broken), 0o600), os.WriteFile(in("one"), []byte(valid), 0o600),
		os.Link(in("one"), in("two")), os.Symlink("missing", in("dangling")), unix.Mkfifo(in("pipe"), 0o600))
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		"broken": "line 2 ", "one": "hard links", "dangling": "missing file", "pipe": "not a regular file",
		".": "not a regular file", "missing/users": "no such file",
	} {
		code, _, stderr := runPasswd(t.Context(), newSecret(), "shop", "--fast", "--file", in(name))
		if code != exitFailure || !strings.Contains(stderr, want) {
			t.Errorf("%s: exit code %d: %q", name, code, stderr)
		}
	}
	text, _ := os.ReadFile(in("broken"))
	if entries, _ := os.ReadDir(dir); len(entries) != 5 || string(text) != broken {
		t.Errorf("the directory has %v, and the file %q", entries, text)
	}
}
