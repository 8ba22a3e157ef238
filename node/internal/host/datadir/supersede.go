package datadir

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"kai/node/durable"
)

const (
	// supersededName holds the files of the last node that lost a resume from hibernation in this directory.
	supersededName = "superseded"
	// supersedingName has them while they are moved. Its presence means that the directory must not be opened.
	supersedingName = "superseded.new"
	// neededName marks data that was set aside and may be the only copy of some partitions.
	neededName = "needed"
	neededText = "kai backup salvage --from may need this data"
	// earlierName holds such data inside the data that was set aside next.
	earlierName = "earlier"
)

// isNodeFile reports whether a name in the data directory belongs to the node. Others, such as lost+found, stay.
func isNodeFile(name string) bool {
	return slices.Contains([]string{identityName, foundingName, startsName, "log", "blobs", "base", "table"}, name) ||
		strings.HasPrefix(name, "table.")
}

// SetAside moves a stopped node's files into a subdirectory, so that the next start is that of an empty node. It
// deletes the files that were set aside before, whose successor has since served and hibernated, unless it lacked some
// of their partitions.
func SetAside(dir string, log *slog.Logger) error {
	if err := durable.MkdirAll(filepath.Join(dir, supersedingName), 0o750); err != nil {
		return fmt.Errorf("cannot set the node's old data aside: %w; empty the data directory", err)
	}
	return FinishSetAside(dir, log)
}

// FinishSetAside completes a SetAside that was interrupted. Call it before opening anything in dir.
func FinishSetAside(dir string, log *slog.Logger) error {
	moving, kept := filepath.Join(dir, supersedingName), filepath.Join(dir, supersededName)
	if begun, _ := exists(moving); !begun { // an unreadable directory fails later, with a better message
		return nil
	}
	if needed, _ := exists(filepath.Join(kept, neededName)); needed {
		err := writeJSON(filepath.Join(moving, neededName), neededText)
		if err == nil {
			err = durable.Rename(kept, filepath.Join(moving, earlierName))
		}
		if err != nil {
			return fmt.Errorf("cannot set the node's old data aside: %w; move %s elsewhere", err, kept)
		}
		log.Warn("keeping the data that was set aside after an earlier hibernation, for kai backup salvage",
			"path", filepath.Join(kept, earlierName))
	} else if found, _ := exists(kept); found {
		log.Warn("deleting the data that was set aside after an earlier hibernation", "path", kept)
	}
	if err := moveNodeFiles(dir, moving, kept); err != nil {
		return fmt.Errorf("cannot set the node's old data aside: %w; empty the data directory", err)
	}
	log.Warn("the cluster has resumed from the bucket, so this node starts again as an empty one; "+
		"its old data is set aside and can be deleted once the cluster is ready and has a new snapshot", "path", kept)
	return nil
}

func moveNodeFiles(dir, moving, kept string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if isNodeFile(e.Name()) {
			if err := durable.Rename(filepath.Join(dir, e.Name()), filepath.Join(moving, e.Name())); err != nil {
				return err
			}
		}
	}
	if err := os.RemoveAll(kept); err != nil {
		return err
	}
	return durable.Rename(moving, kept)
}

// FreeSetAside deletes the data that was set aside if it is larger than room, because the node could not take its
// share of the partitions beside it. Call it only once the new generation serves. If needed reports that this lacks
// some partitions, the data stays, also at the next SetAside.
func FreeSetAside(dir string, room int64, needed func() bool, log *slog.Logger) {
	kept := filepath.Join(dir, supersededName)
	if found, _ := exists(kept); !found {
		return
	}
	mark := filepath.Join(kept, neededName)
	if needed() {
		if err := writeJSON(mark, neededText); err != nil {
			log.Warn("cannot mark the data that was set aside as needed; copy it elsewhere", "path", kept, "error", err)
		}
		return
	}
	_ = os.Remove(mark) // a mark that stays only costs space
	if size := allocatedBytes(kept); size > max(room, 0) {
		log.Warn("deleting the data that was set aside after a hibernation: the resumed cluster needs the space",
			"path", kept, "bytes", size)
		if err := os.RemoveAll(kept); err != nil {
			log.Warn("cannot delete the data that was set aside", "error", err)
		}
	}
}
