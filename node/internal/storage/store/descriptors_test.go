package store

import (
	"errors"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"kai/node/internal/test/testwait"
)

// withFileLimit runs the test again in a process that may open so many files, and reports whether this is it.
func withFileLimit(t *testing.T, limit uint64) bool {
	const variable = "KAI_TEST_FILE_LIMIT"
	if os.Getenv(variable) != "" {
		if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: limit, Max: limit}); err != nil {
			t.Fatal(err)
		}
		return true
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), variable+"=1")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
	return false
}

// takeAllFiles opens files until the process has none left, and returns the function that closes them.
func takeAllFiles() (release func()) {
	var files []*os.File
	for f, err := os.Open(os.DevNull); err == nil; f, err = os.Open(os.DevNull) {
		files = append(files, f)
	}
	return func() {
		for _, f := range files {
			f.Close()
		}
	}
}

func wantAll(t *testing.T, s *Store, keys int) {
	t.Helper()
	for i := range keys {
		if n := got(t, s, numberedKey(i)); n != 1 {
			t.Fatalf("key %d has version %d", i, n)
		}
	}
}

func TestMoreBlobFilesThanDescriptors(t *testing.T) {
	if !withFileLimit(t, 64) {
		return
	}
	const keys = 800
	dir := t.TempDir()
	s, stop := running(t, blobOptions(dir))
	for i := range keys {
		put(t, s, numberedKey(i), 1, 3900)
	}
	flushed(t, s)
	wantAll(t, s, keys)
	if err := s.verify(unpaced); err != nil {
		t.Error(err)
	}
	stop()
	if n := len(blobNames(t, dir)); n <= 64 {
		t.Fatalf("only %d blob files", n)
	}
	s, _ = running(t, blobOptions(dir))
	wantAll(t, s, keys)
}

// While somebody else holds all descriptors, the store refuses what it cannot do. It goes on by itself afterwards.
func TestShortageOfDescriptorsIsNoFailure(t *testing.T) {
	if !withFileLimit(t, 64) {
		return
	}
	opts := blobOptions(t.TempDir())
	opts.SegmentBytes = 256 << 10 // the log has room for more than the overlay
	s, stop := running(t, opts)
	keys := 100
	putLarge(t, s, keys, 1)
	flushed(t, s)

	var releases []func()
	testwait.Until(t, "writes are refused", func() bool {
		releases = append(releases, takeAllFiles())
		result := make(waiter, 1)
		key := []byte(numberedKey(keys))
		p, hash := place(key)
		s.Put(p, hash, key, counted(key, 1, large), result)
		for {
			select {
			case err := <-result:
				if err == nil {
					keys++
				} else if !errors.Is(err, ErrBusy) {
					t.Fatal(err)
				}
				return err != nil && s.Stats().ShortOfFiles
			case <-time.After(10 * time.Millisecond):
				if s.Stats().ShortOfFiles { // this one was admitted, and waits for room
					keys++
					return true
				}
			}
		}
	})
	releases = append(releases, takeAllFiles())
	for i := range 100 {
		key := []byte(numberedKey(i))
		p, hash := place(key)
		if _, found, err := s.Get(nil, p, hash, key); !found && !errors.Is(err, ErrBusy) {
			t.Fatalf("key %d: %v", i, err)
		}
	}
	if st := s.Stats(); st.Failed || st.Full || st.Corrupt > 0 {
		t.Fatalf("%+v: %v", st, s.Failure())
	}

	for _, release := range releases {
		release()
	}
	put(t, s, "afterwards", 1, large)
	flushed(t, s)
	if wantAll(t, s, keys); s.Stats().ShortOfFiles {
		t.Error("still short of files")
	}
	stop()
	s, _ = running(t, opts)
	wantAll(t, s, keys)
}
