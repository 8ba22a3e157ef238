package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
)

// Overview is a Source that describes the whole cluster. Its methods may wait up to two seconds for other nodes, and
// their results may be a few seconds old. Callers must not modify them.
type Overview interface {
	Health() Health
	Nodes() Nodes
	// History returns the steps that end after the Unix time since, for one node or, with "", for the cluster. It
	// fails for an unknown node.
	History(node string, since int64) (History, error)
	Events(limit int) Events
	Ownership() Ownership
}

const defaultEvents = 100

func historyHandler(o Overview) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var since int64
		if s := r.URL.Query().Get("since"); s != "" {
			var err error
			if since, err = strconv.ParseInt(s, 10, 64); err != nil {
				refuse(w, http.StatusBadRequest, errors.New("since must be a time in Unix seconds"))
				return
			}
		}
		h, err := o.History(r.URL.Query().Get("node"), since)
		if err != nil {
			refuse(w, http.StatusNotFound, err)
			return
		}
		answer(w, http.StatusOK, h)
	}
}

func eventsHandler(o Overview) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		limit := defaultEvents
		if s := r.URL.Query().Get("limit"); s != "" {
			var err error
			if limit, err = strconv.Atoi(s); err != nil || limit < 1 || limit > MaxEvents {
				refuse(w, http.StatusBadRequest, fmt.Errorf("limit must be a number from 1 to %d", MaxEvents))
				return
			}
		}
		answer(w, http.StatusOK, o.Events(limit))
	}
}

// Health asks for the node's verdict on its cluster.
func (c Client) Health(ctx context.Context) (Health, error) {
	return getJSON[Health](ctx, c, "/api/health")
}

// Settings asks for the node's settings.
func (c Client) Settings(ctx context.Context) ([]Setting, error) {
	return getJSON[[]Setting](ctx, c, "/api/config")
}
