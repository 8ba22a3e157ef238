package badgertable

import (
	"os"
	"sync"
	"time"

	"github.com/dgraph-io/badger/v4/table"
)

const (
	// turnsBelow is the Options.TableMemoryBytes below which compactions take turns.
	turnsBelow = 256 << 20
	// turnPatience is how long a turn waits for a file that Badger may have failed to create.
	turnPatience = 250 * time.Millisecond
)

// fileTurns has compactions write one file at a time. Badger builds files faster than a disk takes them, and lets each
// compaction queue eight, with a buffer of twice the file's size each. A small heap has no room for them.
//
// It only delays. Badger syncs the files itself.
type fileTurns struct {
	dir  string
	sync func(*os.File) error

	mu      sync.Mutex
	written uint64 // the number of the last file known to be on the disk; 0 before the first turn
}

// take returns once the file of the previous turn is on the disk. Badger numbers its files consecutively.
func (t *fileTurns) take() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for began := time.Now(); !t.syncNext(); time.Sleep(2 * time.Millisecond) {
		if t.written == 0 || time.Since(began) > turnPatience {
			t.skipToNewest()
			return
		}
	}
	for t.syncNext() { // flushes take no turn
	}
}

// syncNext syncs the next file, and reports whether Badger had filled it.
func (t *fileTurns) syncNext() bool {
	f, err := openRandom(table.NewFilename(t.written+1, t.dir))
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }()
	info, err := f.Stat()
	if err != nil {
		return false
	}
	var last [1]byte // of the checksum's length
	if _, err := f.ReadAt(last[:], info.Size()-1); err != nil || last[0] == 0 {
		return false
	}
	_ = t.sync(f)
	t.written++
	return true
}

func (t *fileTurns) skipToNewest() {
	files, _ := os.ReadDir(t.dir) // the next turn tries again
	for _, f := range files {
		if id, ok := table.ParseFileID(f.Name()); ok {
			t.written = max(t.written, id)
		}
	}
}
