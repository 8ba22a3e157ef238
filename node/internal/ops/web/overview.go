package web

import (
	"cmp"
	"errors"
	"net/http"
	"strconv"

	"kai/node/console"
)

const defaultEvents = 100

func serveHistory(o Source, r *http.Request) (console.History, error) {
	since, err := strconv.ParseInt(cmp.Or(r.URL.Query().Get("since"), "0"), 10, 64)
	if err != nil {
		return console.History{}, badRequest(errors.New("since must be a time in Unix seconds"))
	}
	history, err := o.History(r.URL.Query().Get("node"), since)
	return history, withStatus(http.StatusNotFound, err)
}

func serveEvents(o Source, r *http.Request) (console.Events, error) {
	limit, err := parseLimit(r.URL.Query().Get("limit"), defaultEvents, console.MaxEvents)
	if err != nil {
		return console.Events{}, err
	}
	return o.Events(limit), nil
}
