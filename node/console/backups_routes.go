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

func backupsHandler(source BackupManager) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) { answer(w, http.StatusOK, source.Backups(r.Context())) }
}

func startSnapshotHandler(source BackupManager) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		confirm := r.FormValue("confirm")
		if confirm == "" {
			refuse(w, http.StatusBadRequest, errors.New("to start a snapshot, set confirm to the cluster's name"))
			return
		}
		result, err := source.StartSnapshot(r.Context(), confirm)
		answerOrConflict(w, result, err)
	}
}
