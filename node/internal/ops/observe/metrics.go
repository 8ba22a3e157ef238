// Package observe turns a node's counters and recorded requests into metrics, memcache stats, log summaries and
// spans. It reads counters on demand and adds no work to the request path.
package observe

import (
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"kai/node/console"
	"kai/node/internal/base/limits"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/membership"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/frontend/admission"
	"kai/node/internal/host/datadir"
	"kai/node/internal/ops/health"
	"kai/node/internal/replication/quorum"
	"kai/node/internal/replication/repair"
	"kai/node/internal/replication/replica"
	"kai/node/internal/storage/store"
	"kai/node/internal/wire/peer"
)

// Clients is the memcache server's statistics.
type Clients interface {
	Connections() int
	Census(emit func(transport, auth string, open, total int64))
	Counters(emit func(name string, v uint64))
	Refusals(emit func(cause, fix string, count uint64))
	Latencies(emit func(command, outcome string, buckets []uint64, sum float64))
}

// Store is the store's statistics.
type Store interface {
	Stats() store.Stats
	Failure() error
	Backlogged() bool
	Levels() []store.Level
}

// Options lists the sources that exist from start-up. All are required, and none may wait for the disk or the network.
type Options struct {
	Zone, Name string
	Clients    Clients
	Store      Store
	Usage      func() datadir.Usage
	Membership func() membership.Stats
	Links      func() []*peer.Client
	Status     func() console.Status
	Ready      func() (bool, []string)
	Tracer     *Tracer
	Budget     limits.Budget
	// Health returns nil unless the node has a current assessment of its cluster.
	Health func() *health.Observation
	// Peers reports on incoming links.
	Peers func() peer.Stats
	// CrossZoneBytes counts the traffic of outgoing links to other zones.
	CrossZoneBytes func() (sent, received uint64)
	// Admission and Buffers report what clients wait for.
	Admission   func() []admission.Stats
	Buffers     func() (bytes int64, waiting int)
	Security    func() console.Security
	WrongTokens func() uint64 // sent to the admin port
	// Users is nil without KAI_AUTH_FILE.
	Users func() []console.UserUsage
	// BackupInterval is zero without scheduled snapshots.
	BackupInterval time.Duration
	Logger         *slog.Logger
}

// Cluster lists the sources that exist once the cluster is bootstrapped.
type Cluster struct {
	Coordinator *quorum.Counters
	Replica     *replica.Counters
	Repair      *repair.Counters
	Transfers   *placement.Counters
	Hints       *repair.Hints
	Unreachable func() int
	Held        func() (records, bytes uint64)
	Purging     func() repair.Backlog
	// Damaged counts the partitions that wait for their repair.
	Damaged func() int
	// Slow reports whether this node counts as slow, and Avoided for what share of the time it avoids a peer.
	Slow    func() bool
	Avoided func(ring.NodeID) float64
	// Backup emits the backup stats, if there is a bucket.
	Backup func(emit func(name string, v uint64))
}

// Metrics is safe for concurrent use.
type Metrics struct {
	o        Options
	cluster  atomic.Pointer[Cluster]
	registry *prometheus.Registry
	exported finalGatherer
}

// NewMetrics registers Kai's metrics and those of the Go runtime and the process.
func NewMetrics(o Options) *Metrics {
	m := &Metrics{o: o, registry: prometheus.NewRegistry()}
	m.exported.live = m.registry
	m.registry.MustRegister(
		newCollector(m), collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return m
}

// Attach adds the metrics of the data path.
func (m *Metrics) Attach(c Cluster) { m.cluster.Store(&c) }

// Gatherer returns the metrics for export.
func (m *Metrics) Gatherer() prometheus.Gatherer { return &m.exported }

// Handler serves /metrics.
func (m *Metrics) Handler() http.Handler {
	return promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{
		EnableOpenMetrics: true, ErrorLog: slog.NewLogLogger(m.o.Logger.Handler(), slog.LevelWarn),
	})
}
