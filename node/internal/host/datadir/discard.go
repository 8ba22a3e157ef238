package datadir

import (
	"fmt"
	"os"
	"path/filepath"

	"kai/node/durable"
)

// discardingName marks a data directory whose node files are being deleted, and which must not be opened.
const discardingName = "discarding"

// Discard deletes a stopped node's files, so that the next start is that of an empty node. Data that was set aside
// stays. It is only for a node that has never served.
func Discard(dir string) error {
	if err := writeJSON(filepath.Join(dir, discardingName), true); err != nil {
		return discardError(err)
	}
	return FinishDiscard(dir)
}

// FinishDiscard completes a Discard that was interrupted. Call it before opening anything in dir.
func FinishDiscard(dir string) error {
	marker := filepath.Join(dir, discardingName)
	if begun, _ := exists(marker); !begun { // an unreadable directory fails later, with a better message
		return nil
	}
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if err == nil && isNodeFile(e.Name()) {
			err = os.RemoveAll(filepath.Join(dir, e.Name()))
		}
	}
	if err == nil {
		err = durable.SyncDir(dir)
	}
	if err == nil {
		err = os.Remove(marker)
	}
	if err == nil {
		err = durable.SyncDir(dir) // a marker that came back would delete the next node
	}
	if err != nil {
		return discardError(err)
	}
	return nil
}

func discardError(err error) error {
	return fmt.Errorf("cannot delete the files of an abandoned resume: %w; check the disk, and start again", err)
}
