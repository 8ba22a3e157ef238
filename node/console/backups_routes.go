package console

import (
	"context"
	"errors"
	"net/http"
)

// BackupManager is a Source that describes its bucket and starts snapshots.
type BackupManager interface {
	// Backups waits for the bucket for at most a few seconds.
	Backups(ctx context.Context) Backups
	// StartSnapshot requests a snapshot unless one is in progress, and does not wait for it. confirm must be the
	// cluster's name.
	StartSnapshot(ctx context.Context, confirm string) (SnapshotStart, error)
}

func serveBackups(m BackupManager, r *http.Request) (Backups, error) {
	return m.Backups(r.Context()), nil
}

func serveStartSnapshot(m BackupManager, r *http.Request) (SnapshotStart, error) {
	confirm := r.FormValue("confirm")
	if confirm == "" {
		return SnapshotStart{}, badRequest(errors.New("to start a snapshot, set confirm to the cluster's name"))
	}
	return m.StartSnapshot(r.Context(), confirm)
}
