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

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/membership"
	"kai/node/internal/host/datadir"
	"kai/node/internal/storage/store"
)

// directory is an open data directory.
type directory struct {
	*store.Offline
	path     string
	node     ring.NodeID    // empty if unknown
	founding *ring.Founding // nil if unknown
	unloaded map[ring.Partition]bool
	// boot is the node's boot count, and seen has those that it has stored of its peers.
	boot uint64
	seen map[ring.NodeID]uint64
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
	id, nodeErr := datadir.ReadIdentity(d.path)
	state, err := datadir.FoundingStore(d.path).Load()
	seen, seenErr := membership.StoredBoots(datadir.StartsFile(d.path)) // as for a node, a damaged file is empty
	d.seen = seen
	for _, err := range []error{nodeErr, err, seenErr} {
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
		d.node, d.boot = id.Node, id.Boot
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

// isRolledBack reports whether peers have rejected d, or whether one of all knows a later start of its node.
func (d *directory) isRolledBack(all []*directory) bool {
	_, rejected := d.seen[d.node]
	return rejected || slices.ContainsFunc(all, func(other *directory) bool { return other.seen[d.node] > d.boot })
}

func (d *directory) distrust(why error) { d.doubt = cmp.Or(d.doubt, why) }

// PutMeta refuses the write. It lets the node's own code read the directory's named values.
func (d *directory) PutMeta(_ string, _ []byte, done interface{ Committed(error) }) {
	done.Committed(errors.ErrUnsupported)
}

// setAside returns the directory with the data that the node has set aside, or "".
func (d *directory) setAside() string {
	for _, name := range []string{"superseded", "earlier"} {
		if path := filepath.Join(d.path, name); datadir.HoldsNode(path) {
			return path
		}
	}
	return ""
}

func unreadable(path string, err error) error {
	if errors.Is(err, fs.ErrPermission) {
		err = fmt.Errorf("%w; run the command as the node's user", err)
	}
	return fmt.Errorf("cannot read %s: %w", path, err)
}
