// Package datadir manages a node's data directory apart from the store: its identity files and its disk usage.
package datadir

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"math"
	mathrand "math/rand/v2"
	"path/filepath"
	"time"

	"kai/node/membership"
	"kai/node/ring"
)

const (
	identityFormat = 1
	// bootInterval is how often a running node raises its boot count, so that peers also detect a rollback to a copy
	// made since the last start.
	bootInterval = time.Hour
)

// Identity is the content of node.json as of this start.
type Identity struct {
	Format int         `json:"format"`
	Node   ring.NodeID `json:"node_id"`
	// Boot increases with every start. Peers reject a node whose count has gone backwards.
	Boot uint64 `json:"boot"`
	// Zone is the last zone that the cloud reported, if any.
	Zone string `json:"zone,omitempty"`
	// Process is random and never 0. It distinguishes two starts with the same boot count.
	Process uint64 `json:"-"`

	path string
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
	id.Boot++
	id.Process = 1 + mathrand.Uint64N(math.MaxUint64)
	return id, writeJSON(id.path, id)
}

// Uncount takes back a start that no peer has admitted. Otherwise a supervisor's restarts would raise the count of a
// rolled-back directory until peers admitted it, and it would vote with data that it has lost.
func (id Identity) Uncount() error {
	if id.Process == 0 { // OpenIdentity has failed before it counted
		return nil
	}
	id.Boot--
	return writeJSON(id.path, id)
}

// Membership is the part of *membership.Membership that depends on the boot count.
type Membership interface {
	Run(context.Context) error
	SetBoot(uint64)
	Copies() <-chan uint64
}

// RunMembership runs m and maintains the boot count on disk until m stops.
// A start that peers reject is not counted.
func (id Identity) RunMembership(ctx context.Context, m Membership, log *slog.Logger) error {
	stopped := make(chan error, 1)
	go func() { stopped <- m.Run(ctx) }()
	tick := time.NewTicker(bootInterval)
	defer tick.Stop()
	for next := id; ; {
		select {
		case err := <-stopped:
			if errors.Is(err, membership.ErrDirectory) {
				err = errors.Join(err, id.Uncount())
			}
			return err
		case <-tick.C:
			next.Boot++
		case copyBoot := <-m.Copies():
			next.Boot = max(next.Boot, copyBoot) + 1
		}
		if err := writeJSON(id.path, next); err != nil {
			log.Warn("cannot raise the boot count, so a rollback of this disk may go undetected; check the disk",
				"error", err)
			continue
		}
		m.SetBoot(next.Boot)
	}
}
