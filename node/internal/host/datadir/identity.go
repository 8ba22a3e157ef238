// Package datadir manages a node's data directory apart from the store: its identity files and its disk usage.
package datadir

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	mathrand "math/rand/v2"
	"path/filepath"

	"kai/node/internal/base/ring"
)

const identityFormat = 1

// Identity is the content of node.json as of this start.
type Identity struct {
	Format int         `json:"format"`
	Node   ring.NodeID `json:"node_id"`
	// Boot increases with every start that follows an admitted one. Peers reject a node whose count has gone backwards.
	Boot uint64 `json:"boot"`
	// Series is not 0 while no peer is known to have admitted Boot: see boot.go.
	Series uint32 `json:"series,omitempty"`
	// Zone is the last zone that the cloud reported, if any.
	Zone string `json:"zone,omitempty"`
	// Process is random and never 0. It distinguishes two starts with the same boot count.
	Process uint64 `json:"-"`

	path     string
	save     func(Identity) error
	repeated bool          // an earlier start has had the same boot count
	admitted chan struct{} // see NoteAdmitted
}

// OpenIdentity reads or creates the identity in dir and durably counts this start. The caller holds the store's lock.
func OpenIdentity(dir string) (Identity, error) {
	id := Identity{path: filepath.Join(dir, identityName)}
	switch found, err := readJSON(id.path, &id); {
	case err != nil:
		return id, err
	case !found:
		if found, err := exists(filepath.Join(dir, foundingName)); found || err != nil {
			return id, fmt.Errorf("%s is missing but %s exists: the data directory lost its identity; %s",
				id.path, foundingName, lostFileAdvice)
		}
		var b [8]byte
		_, _ = rand.Read(b[:]) // never fails
		id.Format, id.Node = identityFormat, ring.NodeID(hex.EncodeToString(b[:]))
	case id.Format != identityFormat:
		return id, fmt.Errorf("%s has format %d, but this build reads format %d; use the build that wrote it",
			id.path, id.Format, identityFormat)
	case len(id.Node) != 16:
		return id, fmt.Errorf("%s holds no valid node id; %s", id.path, lostFileAdvice)
	}
	if err := protectFounding(dir, id.Node); err != nil {
		return id, err
	}
	path := id.path
	save := func(id Identity) error { return writeJSON(path, id) }
	return id.Start(Files{FoundingStore(dir), StartsFile(dir), save}, mathrand.Uint64())
}
