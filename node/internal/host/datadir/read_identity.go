package datadir

import (
	"fmt"
	"path/filepath"
)

// ReadIdentity returns the identity of the node that dir belongs to. Unlike OpenIdentity, it changes nothing.
func ReadIdentity(dir string) (Identity, error) {
	var id Identity
	path := filepath.Join(dir, identityName)
	_, err := readJSON(path, &id)
	if err == nil && id.Node == "" {
		err = fmt.Errorf("%s is missing or holds no node id", path)
	}
	return id, err
}
