package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"sync"
)

// scratchName is the name of a scratch file for the moment between its creation and its removal.
const scratchName = "scratch"

// scratchNamed is held while a file has that name. Two callers would otherwise open the same file.
var scratchNamed sync.Mutex

// Scratch creates a file without a name in the data directory, so that closing it or a crash frees its space.
func Scratch(dir string) (*os.File, error) {
	scratchNamed.Lock()
	defer scratchNamed.Unlock()
	path := filepath.Join(dir, scratchName)
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600) // a crash may have left an empty one
	if err != nil {
		return nil, err
	}
	if err := os.Remove(path); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}
