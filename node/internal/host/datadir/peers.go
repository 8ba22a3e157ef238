package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"kai/node/internal/cluster/membership"
)

// MayHavePeers reports whether the node in dir has ever met another one, or its files cannot rule that out. It changes
// nothing.
func MayHavePeers(dir string) bool {
	if !HoldsNode(dir) {
		return false
	}
	met, err := membership.StoredBoots(StartsFile(dir))
	if len(met) > 0 || err != nil && !errors.Is(err, fs.ErrNotExist) {
		return true
	}
	state, err := FoundingStore(dir).Load()
	if err != nil || state.Founded != nil && len(state.Founded.Nodes) > 1 {
		return true
	}
	// The releases that did not record their peers are those that wrote no checksum.
	identity, _ := os.ReadFile(filepath.Join(dir, identityName))
	hasChecksum, _ := verifyChecksum(identity)
	return !hasChecksum
}
