package console

import (
	"context"
	"errors"
	"net/http"
	"net/url"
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

// registrar is a Source that can register its cluster in a bucket that lacks it.
type registrar interface {
	Register(ctx context.Context, confirm string) error
}

func serveRegister(s registrar, r *http.Request) (struct{}, error) {
	confirm := r.FormValue("confirm")
	if confirm == "" {
		return struct{}{}, badRequest(errors.New("to register the cluster, set confirm to its name"))
	}
	return struct{}{}, s.Register(r.Context(), confirm)
}

// Register makes the node's cluster use the node's bucket although that lacks its records. confirm is its name.
func (c Client) Register(ctx context.Context, confirm string) error {
	_, err := postJSON[struct{}](ctx, c, "/api/backups/register?"+url.Values{"confirm": {confirm}}.Encode(), nil)
	return err
}
