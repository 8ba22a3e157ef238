package membership

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
)

// memoryFile is a StartsFile whose first saves can fail.
type memoryFile struct {
	content  []byte
	failures int
}

func (f *memoryFile) Load() ([]byte, error) { return f.content, nil }

func (f *memoryFile) Save(content []byte) error {
	if f.failures > 0 {
		f.failures--
		return syscall.ENOSPC
	}
	f.content = content
	return nil
}

func restartedWith(t *testing.T, file StartsFile) *Membership {
	t.Helper()
	m := &Membership{options: Options{Starts: file}, members: newMembers(), log: slog.New(slog.DiscardHandler)}
	m.options.Self.ID = "c" // one bit from the peer's
	if err := m.loadStarts(); err != nil {
		t.Fatal(err)
	}
	return m
}

func TestDamagedStartsRejectNoSoundDirectory(t *testing.T) {
	s := newMembers()
	s.recordStart("b", start{4, 7})
	content := s.encodeStarts()
	for bit := range 8 * len(content) {
		damaged := slices.Clone(content)
		damaged[bit/8] ^= 1 << (bit % 8)
		if err := restartedWith(t, &memoryFile{content: damaged}).Admit("b", 4, 7); err != nil {
			t.Errorf("with %s: %v", damaged, err)
		}
	}
}

func TestStartsAreStoredOnceTheDiskHasRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := &memoryFile{content: newMembers().encodeStarts(), failures: 2}
		m := restartedWith(t, file)
		if err := m.Admit("b", 4, 7); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		m.storeStarts(ctx)
		if err := restartedWith(t, file).Admit("b", 4, 8); !errors.Is(err, errOldBoot) {
			t.Errorf("another process with the same count: %v", err)
		}
	})
}

func TestStoredStartsKeepTheMostRecent(t *testing.T) {
	s := newMembers()
	for i := range uint64(maxStarts + 10) {
		s.recordStart("b", start{1 + i/100, 7})
		s.recordStart(ring.NodeID(fmt.Sprint(i)), start{1, 1})
	}
	kept := restartedWith(t, &memoryFile{content: s.encodeStarts()}).members.starts
	if len(kept) != maxStarts || kept["b"] != s.starts["b"] {
		t.Errorf("%d starts are stored, and that of the running node is %v", len(kept), kept["b"])
	}
}
