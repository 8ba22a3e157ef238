package datadir

import (
	"fmt"
	"path/filepath"

	"kai/node/ring"
)

// ReadNodeID returns the ID of the node that dir belongs to. Unlike OpenIdentity, it changes nothing.
func ReadNodeID(dir string) (ring.NodeID, error) {
	var id Identity
	path := filepath.Join(dir, identityName)
	_, err := readJSON(path, &id)
	if err == nil && id.Node == "" {
		err = fmt.Errorf("%s is missing or holds no node id", path)
	}
	return id.Node, err
}
