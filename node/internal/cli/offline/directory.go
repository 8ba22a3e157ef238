package offline

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"kai/node/internal/host/datadir"
	"kai/node/ring"
	"kai/node/store"
)

// directory is an open data directory.
type directory struct {
	*store.Offline
	path     string
	node     ring.NodeID    // empty if unknown
	founding *ring.Founding // nil if unknown
	unloaded map[ring.Partition]bool
	// doubt is why none of its partitions counts as intact.
	doubt error
}

func openDirectory(path string) (*directory, error) {
	entries, err := os.ReadDir(path)
	if err != nil {
		return nil, err
	}
	holdsRecords := func(e fs.DirEntry) bool { return e.Name() == "log" || strings.HasPrefix(e.Name(), "table") }
	if !datadir.HoldsNode(path) && !slices.ContainsFunc(entries, holdsRecords) {
		return nil, errors.New("it is not a data directory; give a node's KAI_DATA_DIR, or superseded/ in that")
	}
	d := &directory{path: path}
	if err := d.readIdentity(); err != nil {
		return nil, err
	}
	bootID, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // without it, any crash counts as a power failure
	d.Offline, err = store.OpenOffline(path, strings.TrimSpace(string(bootID)))
	if errors.Is(err, store.ErrInUse) {
		return nil, errors.New("its node is running; stop it, or export with --server")
	}
	return d, err
}

// readIdentity finds the node and its cluster. The records are readable without them.
func (d *directory) readIdentity() error {
	node, nodeErr := datadir.ReadNodeID(d.path)
	state, err := datadir.FoundingStore(d.path).Load()
	for _, err := range []error{nodeErr, err} {
		if errors.Is(err, fs.ErrPermission) {
			return err
		}
	}
	if err == nil && isUsable(state.Founded) {
		d.founding = state.Founded
	} else {
		d.distrust(errors.New("founding.json is damaged or names no cluster"))
	}
	if nodeErr == nil {
		d.node = node
	} else {
		d.distrust(errors.New("node.json is damaged or missing"))
	}
	return nil
}

// isUsable reports whether partitions can be placed by f, which may come from a damaged file.
func isUsable(f *ring.Founding) bool {
	if f == nil || f.Quorum.Check() != nil || len(f.Nodes) == 0 || f.VNodes < 1 {
		return false
	}
	return f.Partitions > 0 && f.Partitions <= 1<<16 && f.Partitions&(f.Partitions-1) == 0
}

func (d *directory) distrust(why error) { d.doubt = cmp.Or(d.doubt, why) }

// PutMeta refuses the write. It lets the node's own code read the directory's named values.
func (d *directory) PutMeta(_ string, _ []byte, done interface{ Committed(error) }) {
	done.Committed(errors.ErrUnsupported)
}

// setAside returns the directory with the data that the node has set aside, or "".
func (d *directory) setAside() string {
	if path := filepath.Join(d.path, "superseded"); datadir.HoldsNode(path) {
		return path
	}
	return ""
}

func unreadable(path string, err error) error {
	if errors.Is(err, fs.ErrPermission) {
		err = fmt.Errorf("%w; run the command as the node's user", err)
	}
	return fmt.Errorf("cannot read %s: %w", path, err)
}
