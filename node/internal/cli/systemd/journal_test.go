package systemd

import (
	"fmt"
	"os"
	"syscall"
	"testing"
)

func TestIsJournal(t *testing.T) {
	journal, err := os.Create(t.TempDir() + "/journal")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = journal.Close() })
	var stat syscall.Stat_t
	if err := syscall.Stat(journal.Name(), &stat); err != nil {
		t.Fatal(err)
	}
	stream := fmt.Sprintf("%d:%d", stat.Dev, stat.Ino)
	if !IsJournal(journal, stream) {
		t.Error("the stream is not recognized")
	}
	if IsJournal(os.Stderr, stream) || IsJournal(journal, "") {
		t.Error("another file is taken for the journal")
	}
}
