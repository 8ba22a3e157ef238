package node

import (
	"cmp"
	"context"
	"log/slog"
	"os"
	"slices"
	"sync/atomic"

	"kai/discovery"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/membership"
)

// chooseName returns the name by which an operator finds this node's machine. On EC2 that is the instance ID, because
// the host name only repeats the address.
func chooseName(hostname string, place discovery.Place) string {
	if place.Cloud == "aws" {
		hostname = cmp.Or(place.Instance, hostname)
	}
	if hostname == "" {
		hostname, _ = os.Hostname() // a node can do without a name
	}
	return membership.CleanName(hostname)
}

// nodeNames looks up the names of nodes. It knows none until view is set.
type nodeNames struct {
	view atomic.Pointer[func() *ring.View]
}

func (n *nodeNames) of(id ring.NodeID) string {
	view := n.view.Load()
	if view == nil {
		return ""
	}
	info, _ := (*view)().Find(id)
	return info.Name
}

// namingHandler adds node_name to log records that have a node's ID in node, and likewise for peer and proposer.
type namingHandler struct {
	slog.Handler
	names *nodeNames
	ids   []slog.Attr // from WithAttrs
}

func holdsNodeID(a slog.Attr) bool { return a.Key == "node" || a.Key == "peer" || a.Key == "proposer" }

func (h namingHandler) Handle(ctx context.Context, r slog.Record) error {
	ids, named := slices.Clip(h.ids), false
	for a := range r.Attrs {
		if named = named || a.Key == "node_name"; holdsNodeID(a) {
			ids = append(ids, a)
		}
	}
	for _, a := range ids {
		if name := h.names.of(ring.NodeID(a.Value.String())); name != "" && !named {
			r = r.Clone()
			r.AddAttrs(slog.String(a.Key+"_name", name))
		}
	}
	return h.Handler.Handle(ctx, r)
}

func (h namingHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	h.Handler = h.Handler.WithAttrs(attrs)
	for _, a := range attrs {
		if holdsNodeID(a) {
			h.ids = append(slices.Clip(h.ids), a)
		}
	}
	return h
}

func (h namingHandler) WithGroup(name string) slog.Handler {
	h.Handler = h.Handler.WithGroup(name)
	return h
}
