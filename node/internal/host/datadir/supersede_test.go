package datadir

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"kai/node/internal/storage/store"
	"kai/node/internal/test/storagetest"
	"kai/node/internal/test/testwait"
)

func TestSetAside(t *testing.T) {
	dir, log := t.TempDir(), slog.New(slog.DiscardHandler)
	has := func(name string) bool { found, _ := exists(filepath.Join(dir, name)); return found }
	populate := func(names ...string) Identity {
		for _, name := range names {
			if err := os.MkdirAll(filepath.Join(dir, name), 0o750); err != nil {
				t.Fatal(err)
			}
		}
		return mustOpen(t, dir)
	}
	first := populate("log", "blobs", "table.3", "lost+found")
	if err := SetAside(dir, log); err != nil {
		t.Fatal(err)
	}
	if HoldsNode(dir) || has("log") || has("blobs") || !has("superseded/table.3") || !has("lost+found") {
		t.Error("exactly the node's own files must move")
	}
	if allocatedBytes(dir) != 0 {
		t.Error("data that was set aside counts as the node's")
	}

	// A crash interrupts the second time, after one directory has moved.
	second := populate("table", "superseded.new/log")
	if err := FinishSetAside(dir, log); err != nil {
		t.Fatal(err)
	}
	kept := mustOpen(t, filepath.Join(dir, supersededName))
	if HoldsNode(dir) || kept.Node != second.Node || kept.Node == first.Node || !has("superseded/log") {
		t.Errorf("after the interruption, node %s is set aside; want %s with all its files", kept.Node, second.Node)
	}

	if !has("superseded/earlier/table.3") {
		t.Error("the first node's data was deleted before anyone had found that it is not needed")
	}

	needed, needless := func() bool { return true }, func() bool { return false }
	if FreeSetAside(dir, 1, needed, log); !has("superseded/node.json") {
		t.Error("the data was deleted although the cluster lacks some of it")
	}
	populate("table")
	if err := SetAside(dir, log); err != nil {
		t.Fatal(err)
	}
	if !has("superseded/earlier/log") {
		t.Error("the next loss has deleted the needed data")
	}

	if FreeSetAside(dir, 1<<30, needless, log); !has("superseded/node.json") {
		t.Error("the data was deleted although there is room")
	}
	populate("table")
	if err := SetAside(dir, log); err != nil || has("superseded/earlier") {
		t.Errorf("the next loss has kept data that is not needed: %v", err)
	}
	if FreeSetAside(dir, 1, needless, log); has(supersededName) {
		t.Error("the data was kept although there is no room")
	}
}

type commitResult chan error

func (c commitResult) Committed(err error) { c <- err }

// An export needs all of a store's files, including the note that shows whether the log has lost its end.
func TestSetAsideLeavesNoFileOfTheStoreBehind(t *testing.T) {
	dir, log := t.TempDir(), slog.New(slog.DiscardHandler)
	s, err := storagetest.Open(store.Options{Dir: dir, Logger: log})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	committed, ended := make(commitResult, 1), make(chan error, 1)
	go func() { ended <- s.Run(ctx) }()
	s.PutMeta("name", []byte("value"), committed)
	if err := <-committed; err != nil {
		t.Fatal(err)
	}
	testwait.Until(t, "the store notes the end of its log", func() bool {
		found, _ := exists(filepath.Join(dir, "log-end"))
		return found
	})
	stop()
	if err := errors.Join(<-ended, s.Close()); err != nil {
		t.Fatal(err)
	}

	if err := SetAside(dir, log); err != nil {
		t.Fatal(err)
	}
	left, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range left {
		if !slices.Contains([]string{supersededName, "LOCK", "crash"}, e.Name()) {
			t.Errorf("%s was not set aside", e.Name())
		}
	}
}
