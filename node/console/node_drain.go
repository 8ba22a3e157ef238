package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
)

// NodeDrainer is a Source that can start or cancel the drain of any node of its cluster.
type NodeDrainer interface {
	// DrainNode is Operator.SetDrain on the node with the given ID.
	DrainNode(ctx context.Context, node string, on, shrink bool) (Drain, error)
}

func serveDrainNode(source NodeDrainer, r *http.Request) (Drain, error) {
	node := r.FormValue("node")
	if node == "" || r.FormValue("confirm") != node {
		return Drain{}, badRequest(errors.New("set both node and confirm to the full ID of the node"))
	}
	undo, undoErr := switchParameter(r, "undo")
	shrink, shrinkErr := switchParameter(r, "shrink")
	if err := errors.Join(undoErr, shrinkErr); err != nil { // a misspelled undo must not start a drain
		return Drain{}, badRequest(err)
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
