package node

import (
	"kai/node/internal/host/config"
	"kai/node/internal/ops/observe"
)

func (n *node) newTracer() *observe.Tracer {
	cfg, clientAddr := n.cfg, ""
	if config.TCPAddr(cfg.Listen) != "" {
		clientAddr = cfg.ClientAddr()
	}
	return observe.NewTracer(observe.TracerOptions{
		Self: n.id.Node, Cluster: cfg.Cluster, ClientAddr: clientAddr, PeerAddr: cfg.PeerAddr(),
		Links: n.Mesh.Links, Slow: cfg.TraceSlow, Ratio: cfg.TraceRatio, RatioIsSet: cfg.TraceRatioIsSet(),
		Export: n.opts.Traces, Spans: n.opts.Spans, Logger: n.log, NameOf: n.names.of,
		RequestTimeout: cfg.RequestTimeout,
	})
}
