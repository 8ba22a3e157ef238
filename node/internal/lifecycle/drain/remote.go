package drain

import (
	"context"
	"errors"
	"fmt"
	"time"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/query"
)

const (
	topicDrain    = "drain.set"
	remoteTimeout = 5 * time.Second
)

// Remote implements web.NodeDrainer over the peer links.
type Remote struct {
	local   *Drainer
	queries *query.Service
}

type remoteRequest struct {
	From   ring.NodeID `json:"from"`
	On     bool        `json:"on"`
	Shrink bool        `json:"shrink"`
}

// NewRemote returns a Remote and makes d follow the requests of other nodes.
func NewRemote(d *Drainer, queries *query.Service) Remote {
	query.Handle(queries, topicDrain, func(_ context.Context, q remoteRequest) (console.Drain, error) {
		err := d.SetDrain(q.On, q.Shrink)
		d.o.Logger.Info("drain request received from an admin",
			"via", q.From, "asked", q.On, "shrink", q.Shrink, "accepted", err == nil)
		return d.Drain(), err
	})
	return Remote{d, queries}
}

// DrainNode implements web.NodeDrainer.
func (r Remote) DrainNode(ctx context.Context, node string, on, shrink bool) (console.Drain, error) {
	info, known := r.local.o.Gossip.View().Find(ring.NodeID(node))
	if !known {
		return console.Drain{}, fmt.Errorf("the cluster has no node %.40q: kai status lists the full IDs", node)
	}
	ctx, cancel := context.WithTimeout(ctx, remoteTimeout)
	defer cancel()
	request := remoteRequest{From: r.local.o.Self, On: on, Shrink: shrink}
	result, err := query.Ask[console.Drain](ctx, r.queries, info.ID, topicDrain, request)
	switch {
	case err == nil:
		return result, nil
	case errors.Is(err, query.ErrTimeout):
		return result, fmt.Errorf("node %s did not answer in time, and may have followed the request: "+
			"check kai status, or repeat it", node)
	case errors.Is(err, query.ErrUnreachable):
		return result, fmt.Errorf("node %s is unreachable, so nothing was changed; "+
			"a node that stays down is replaced after KAI_REPLACE_AFTER", node)
	}
	return result, fmt.Errorf("node %s refused: %w", node, err)
}
