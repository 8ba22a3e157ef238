package node

import (
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"

	"kai/discovery"
	"kai/node/internal/ops/observe"
)

// Options is what Run needs besides the Config. Only Logger is required.
type Options struct {
	Logger *slog.Logger
	// Version of the build, for status and gossip.
	Version string
	// Hostname replaces the machine's host name as the node's name.
	Hostname string
	// Spans returns how many spans have ended, were exported, and failed to export.
	Spans func() (ended, exported, failed uint64)
	// Traces describes the exporter behind the global tracer provider.
	Traces TraceExport
	// Identified is called once, when the node knows its identity and before it serves. An error ends Run.
	Identified func(Self) error
	// Ready is called once, when the node first becomes ready.
	Ready func()
	// Listeners are used instead of binding the addresses in the Config, which must still name them. Run closes them.
	Listeners Listeners
	// ClientWaits, if not nil, reports whether a connection waits in the backlog of a supervisor's client socket. An
	// idle stop then omits optional work. It must not block, and must be safe for concurrent use.
	ClientWaits func() bool
}

// TraceExport describes an exporter of spans.
type TraceExport = observe.Export

// Self describes a node for telemetry.
type Self struct {
	// ID is the same at every start on the same data directory.
	ID, Cluster, Zone string
	// Name is that of the host, pod or instance.
	Name string
	// Place is the location that the cloud reported; zero if it was not asked.
	Place discovery.Place
	// Metrics are those of /metrics. Once Run has returned, they keep their last values.
	Metrics prometheus.Gatherer
	// SyncsAside is true if log syncs block no thread with KAI_DURABILITY=always.
	SyncsAside bool
}
