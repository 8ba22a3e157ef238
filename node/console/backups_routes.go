package console

import (
	"context"
	"errors"
	"net/http"
	"net/url"
)

func serveBackups(m Source, r *http.Request) (Backups, error) {
	return m.Backups(r.Context()), nil
}

func serveStartSnapshot(m Source, r *http.Request) (SnapshotStart, error) {
	confirm := r.FormValue("confirm")
	if confirm == "" {
		return SnapshotStart{}, badRequest(errors.New("to start a snapshot, set confirm to the cluster's name"))
	}
	return m.StartSnapshot(r.Context(), confirm)
}

func serveRegister(s Source, r *http.Request) (struct{}, error) {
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
