package datadir

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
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
