package console

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strconv"
)

const defaultEvents = 100

func serveHistory(o Source, r *http.Request) (History, error) {
	since, err := strconv.ParseInt(cmp.Or(r.URL.Query().Get("since"), "0"), 10, 64)
	if err != nil {
		return History{}, badRequest(errors.New("since must be a time in Unix seconds"))
	}
	history, err := o.History(r.URL.Query().Get("node"), since)
	return history, withStatus(http.StatusNotFound, err)
}

func serveEvents(o Source, r *http.Request) (Events, error) {
	limit, err := parseLimit(r.URL.Query().Get("limit"), defaultEvents, MaxEvents)
	if err != nil {
		return Events{}, err
	}
	return o.Events(limit), nil
}

// Health asks for the node's verdict on its cluster.
func (c Client) Health(ctx context.Context) (Health, error) {
	return getJSON[Health](ctx, c, "/api/health")
}

// Nodes asks for the state of every node.
func (c Client) Nodes(ctx context.Context) (Nodes, error) {
	return getJSON[Nodes](ctx, c, "/api/nodes")
}

// Settings asks for the node's settings.
func (c Client) Settings(ctx context.Context) ([]Setting, error) {
	return getJSON[[]Setting](ctx, c, "/api/config")
}
