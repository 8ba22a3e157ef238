package member

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/bucket/lost"
	"kai/node/internal/cluster/membership"
	"kai/node/internal/storage/checkpoint"
)

// A start that cannot read its bucket relies on two notes of earlier runs. They lie among the checkpoint files, which
// cost the commit log nothing.
const (
	// servedNote holds the time at which the node was last serving.
	servedNote = "served"
	// seenNote holds a sighting, until the node has a cluster.
	seenNote = "seen"

	servedInterval = 20 * time.Second
	maxNoteBytes   = 4096
)

// readNote reports whether there is a valid note of that name.
func readNote(files checkpoint.Files, name string, v any) bool {
	if files == nil {
		return false
	}
	f, err := files.Open(name)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }() // it was only read
	return json.NewDecoder(io.NewSectionReader(f, 0, maxNoteBytes)).Decode(v) == nil
}

func writeNote(files checkpoint.Files, name string, v any, durable bool) error {
	content, err := json.Marshal(v)
	if err != nil || files == nil {
		return err
	}
	f, err := files.Create(name)
	if err != nil {
		return err
	}
	if _, err = f.WriteAt(content, 0); err == nil && durable {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// noteServing keeps servedNote current until ctx ends. It never waits for the disk, which may hang. A note that fails
// only makes the next start wait for its bucket.
func (m *Member) noteServing(ctx context.Context) error {
	var writing atomic.Bool
	for ok := true; ok; ok = beat.Wait(ctx, servedInterval) {
		if writing.CompareAndSwap(false, true) {
			go func() {
				defer writing.Store(false)
				_ = writeNote(m.o.Checkpoint, servedNote, m.o.Wall(), false)
			}()
		}
	}
	return nil
}

// servedLately reports whether the node has been away for less than kai backup seal --lost waits for survivors.
func (m *Member) servedLately() bool {
	var last time.Time
	if !readNote(m.o.Checkpoint, servedNote, &last) {
		return false
	}
	away := m.o.Wall().Sub(last)
	return away >= 0 && away < lost.ProbeWait
}

// sighting is the newest generation that a node without a cluster has found in a bucket.
type sighting struct {
	URL        string `json:"url"`
	Cluster    string `json:"cluster"`
	Generation uint32 `json:"generation"`
}

// rememberingRegistry fails while the bucket lacks a generation that this directory has seen there. A bucket never goes
// back, so that is the directory below a missing mount, in which the node would start an empty cluster.
type rememberingRegistry struct {
	generation.Registry
	files checkpoint.Files
	seen  *sighting // only Ground uses it, and is not called concurrently
}

func newRememberingRegistry(r generation.Registry, o Options) rememberingRegistry {
	var stored sighting
	seen := sighting{URL: o.Config.PublicBackupURL(), Cluster: r.Name}
	if readNote(o.Checkpoint, seenNote, &stored) && stored.URL == seen.URL && stored.Cluster == seen.Cluster {
		seen = stored
	}
	return rememberingRegistry{r, o.Checkpoint, &seen}
}

// Ground implements membership.Registry.
func (r rememberingRegistry) Ground(ctx context.Context) (membership.Ground, error) {
	g, err := r.Registry.Ground(ctx)
	switch {
	case err != nil:
	case g.Generation < r.seen.Generation:
		r.Reopen()
		return membership.Ground{}, fmt.Errorf("generation %d of cluster %q was in the bucket, and is gone; check the "+
			"mount of KAI_BACKUP_URL. If the bucket was emptied on purpose, start this node with an empty "+
			"KAI_DATA_DIR", r.seen.Generation, r.Name)
	case g.Generation > r.seen.Generation:
		r.seen.Generation = g.Generation
		_ = writeNote(r.files, seenNote, r.seen, true) // the store reports a disk that fails
	}
	return g, err
}
