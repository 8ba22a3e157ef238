// Package secure holds what the client, peer and admin ports share for TLS and authentication: files that reload
// without a restart, a throttle for failed attempts, and constant-time comparison.
package secure

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/base/textfile"
)

const (
	// PollInterval is the time between two reads of a watched file. Polling also follows a replaced symbolic link,
	// which is how Kubernetes updates a mounted Secret.
	PollInterval = time.Second
	// MaxFileBytes is the size of the largest file that is read.
	MaxFileBytes = 1 << 20
)

// File is a path and the variable that names it.
type File struct{ Variable, Path string }

// Parser turns the contents of the watched files, in their order, into a value. expires is zero if the value does
// not expire. Errors are logged and shown to operators, so they must not quote the contents.
type Parser[T any] func(contents [][]byte) (value T, expires time.Time, err error)

// State describes one Watched for status and metrics.
type State struct {
	// File is the first of the watched files.
	File
	// Loaded is when the value in use was read, and Expires when it expires, or zero.
	Loaded, Expires time.Time
	// Err says why the files on disk are not in use. It is nil if they are.
	Err error
}

// Watched is a value that is parsed from files and follows their changes. A change that cannot be read or parsed
// leaves the previous value in use.
type Watched[T any] struct {
	files []File
	parse Parser[T]
	value atomic.Pointer[T]

	mu       sync.Mutex
	state    State
	judged   reading  // what state describes
	changing *reading // seen once and different from judged
}

// reading is the result of reading all files once.
type reading struct {
	contents [][]byte
	err      error
}

func (r reading) equal(o reading) bool {
	return fmt.Sprint(r.err) == fmt.Sprint(o.err) && slices.EqualFunc(r.contents, o.contents, bytes.Equal)
}

// Watch reads and parses the files. The value follows their changes once it is added to a running Watcher.
func Watch[T any](parse Parser[T], files ...File) (*Watched[T], error) {
	w := &Watched[T]{files: files, parse: parse, state: State{File: files[0]}}
	if err := w.adopt(w.read()); err != nil {
		return nil, err
	}
	return w, nil
}

// Get returns the current value, which must not be changed. Each reload yields a new pointer, so comparing pointers
// detects a reload.
func (w *Watched[T]) Get() *T { return w.value.Load() }

// State returns what is in use and what is wrong.
func (w *Watched[T]) State() State {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state
}

// Poll reads the files and reports whether State has changed. It acts on a change only when two consecutive polls
// agree, so that it neither adopts a half-written file nor reports a certificate whose key is still being copied.
func (w *Watched[T]) Poll() bool {
	now := w.read()
	w.mu.Lock()
	defer w.mu.Unlock()
	before := w.changing
	w.changing = nil
	switch {
	case now.equal(w.judged):
		return false
	case before == nil || !now.equal(*before):
		w.changing = &now
		return false
	}
	w.state.Err = w.adopt(now)
	return true
}

func (w *Watched[T]) adopt(r reading) error {
	if w.judged = r; r.err != nil {
		return r.err
	}
	value, expires, err := w.parse(r.contents)
	now := time.Now()
	if err == nil && w.Get() != nil && expired(expires, now) && !expired(w.state.Expires, now) {
		err = fmt.Errorf("the new certificate expired at %s; install a valid one", expires.UTC().Format(time.RFC3339))
	}
	if err != nil {
		var variables []string
		for _, f := range w.files {
			variables = append(variables, f.Variable)
		}
		return fmt.Errorf("%s: %w", strings.Join(variables, " and "), err)
	}
	w.value.Store(&value)
	w.state.Loaded, w.state.Expires = now, expires
	return nil
}

func expired(expires, now time.Time) bool { return !expires.IsZero() && now.After(expires) }

func (w *Watched[T]) read() (r reading) {
	for _, f := range w.files {
		content, err := readFile(f.Path)
		if err != nil {
			return reading{err: fmt.Errorf("%s: %w", f.Variable, err)}
		}
		r.contents = append(r.contents, content)
	}
	return r
}

// readFile omits the path from its errors, because a secret may have been set in its place.
func readFile(path string) ([]byte, error) {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() { // opening a pipe would block
		return nil, errors.New("is not a regular file; name a file that can be read again when it changes")
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("cannot open the file: %w; check its path and permissions", errors.Unwrap(err))
	}
	defer f.Close() //nolint:errcheck // read only
	content, err := io.ReadAll(io.LimitReader(f, MaxFileBytes+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("cannot read the file: %w", errors.Unwrap(err))
	case len(content) > MaxFileBytes:
		return nil, fmt.Errorf("the file is larger than %d bytes; check its path", MaxFileBytes)
	}
	return textfile.Decode(content), nil
}

// Reloadable is a Watched of any type.
type Reloadable interface {
	Poll() bool
	State() State
}

// Watcher polls a node's watched files and logs what becomes of their changes. The zero value is ready for use.
type Watcher struct {
	// OnReload, if set, is called by Run after the contents of a file have been replaced.
	OnReload func()

	mu  sync.Mutex
	all []Reloadable
}

// Add starts watching r.
func (w *Watcher) Add(r ...Reloadable) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.all = append(w.all, r...)
}

func (w *Watcher) list() []Reloadable {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.all)
}

// States returns the state of everything that was added, in that order.
func (w *Watcher) States() (states []State) {
	for _, r := range w.list() {
		states = append(states, r.State())
	}
	return states
}

// Run polls until ctx ends.
func (w *Watcher) Run(ctx context.Context, log *slog.Logger) error {
	ticker := time.NewTicker(PollInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		for _, r := range w.list() {
			if !r.Poll() {
				continue
			}
			if s := r.State(); s.Err != nil {
				log.Error("cannot reload a file; its previous contents stay in use", "variable", s.Variable, "error", s.Err)
			} else {
				log.Info("reloaded a file", "variable", s.Variable, "path", s.Path)
				if w.OnReload != nil {
					w.OnReload()
				}
			}
		}
	}
}
