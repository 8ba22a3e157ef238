package web

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"kai/node/console"
)

func serveDrainNode(source Source, r *http.Request) (console.Drain, error) {
	node := r.FormValue("node")
	if node == "" || r.FormValue("confirm") != node {
		return console.Drain{}, badRequest(errors.New("set both node and confirm to the full ID of the node"))
	}
	undo, undoErr := switchParameter(r, "undo")
	shrink, shrinkErr := switchParameter(r, "shrink")
	if err := errors.Join(undoErr, shrinkErr); err != nil { // a misspelled undo must not start a drain
		return console.Drain{}, badRequest(err)
	}
	return source.DrainNode(r.Context(), node, !undo, shrink)
}

// switchParameter returns an optional boolean parameter. The form is already parsed.
func switchParameter(r *http.Request, name string) (bool, error) {
	if !r.Form.Has(name) {
		return false, nil
	}
	on, err := strconv.ParseBool(r.Form.Get(name))
	if err != nil {
		return false, fmt.Errorf("%s must be true or false", name)
	}
	return on, nil
}
