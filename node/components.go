package node

import (
	"context"
	"net"
	"strconv"
	"time"

	"kai/node/console"
	"kai/node/internal/data/keyspace"
	"kai/node/internal/data/upgrade"
	"kai/node/internal/host/config"
	"kai/node/internal/host/limits"
	"kai/node/internal/lifecycle/departure"
	"kai/node/internal/lifecycle/drain"
	"kai/node/internal/lifecycle/seal"
	"kai/node/internal/ops/admin"
	"kai/node/internal/ops/hotkeys"
	"kai/node/internal/ops/observe"
	"kai/node/internal/ops/query"
	"kai/node/internal/security/proxy"
	"kai/node/memcache"
	"kai/node/peer"
)

// wireRequests creates the components that serve clients and peers. They refuse requests until the data path opens.
func (n *node) wireRequests(clientSecurity memcache.Security) {
	cfg, self := n.cfg, n.id.Node
	n.queries = query.New(query.Options{Self: self, View: n.membership.View, Peers: n.mesh.Peer})
	n.tracer = n.newTracer()
	n.seal = seal.New(seal.Options{Self: self, Meta: n.store, Logger: n.log})
	n.sampler = hotkeys.New()
	n.keys = keyspace.New(keyspace.Options{
		AdmittedSession: func() memcache.Session { return n.admission.Session() },

		Self: self, Gate: n.seal, MaxValueBytes: int(cfg.MaxValueBytes), Expiration: cfg.Expiration, Logger: n.log,
		Upgraded: n.upgrade.Reached(upgrade.V2), TimedEras: n.upgrade.Reached(upgrade.V3), FlushAll: cfg.FlushAll,
		Sampler: n.sampler,
	})
	n.peers = peer.NewServer(peer.ServerOptions{
		Handler: peerHandler{n}, Identity: n.peerIdentity, Admit: n.admitPeer, Logger: n.log,
		BatchEnd: n.mesh.Flush, Sampled: n.tracer.Served, MaxValue: config.ValueLimit,
		TLS: n.trust.Accept, AcceptPlaintext: n.trust.AcceptPlaintext,
		Backlogged: n.store.Backlogged, MaxQueueBytes: int(n.budget.LinkQueue),
		DrainTimeout: max(2*time.Second, cfg.RequestTimeout), // other nodes' clients wait for forwarded requests
	})
	n.admission = n.newAdmission()
	endpoints := &admin.Endpoints{View: n.membership.View, Port: strconv.Itoa(int(cfg.Listen.Port()))}
	endpoints.Share(n.queries)
	var client func(net.Conn) (net.Addr, error)
	if trusted := cfg.ProxyProtocolFrom.Prefixes(); len(trusted) > 0 {
		client = proxy.Trusted(trusted).Client
	}
	n.clients = memcache.NewServer(memcache.Options{
		Store: n.admission, Admin: memcacheAdmin{n}, Logger: n.log,
		Lister: n.keys, Endpoints: endpoints.List, Client: client, Security: clientSecurity,
		BufferBytes: n.budget.Requests, Starved: n.admission.Starved,
		MaxValueBytes: int(cfg.MaxValueBytes), MaxConnections: limits.MaxConnections(cfg.MaxConnections, n.log),
		Expiration: cfg.Expiration, FlushAll: cfg.FlushAll, Order: cfg.PipelineOrder,
		Upgraded:       n.upgrade.Reached(upgrade.V2),
		RequestTimeout: cfg.RequestTimeout, DrainTimeout: cfg.RequestTimeout + 3*time.Second,
	})
}

// wireOperations creates the components that serve operators and the cloud.
func (n *node) wireOperations(started time.Time) {
	n.cloud = departure.New(n.cfg.Discovery, n.log)
	n.drain = n.newDrainer()
	n.admin = n.newAdmin(started)
	n.backups = n.newBackupView()
	n.monitor = n.newMonitor(started)
	n.metrics = n.newMetrics()
}

func (n *node) newConsole(l net.Listener) *console.Server {
	o := console.Options{Listener: l, Source: n.consoleSource(), Access: n.access, Logger: n.log}
	if trusted := n.cfg.ProxyProtocolFrom.Prefixes(); len(trusted) > 0 {
		o.Balancers = proxy.Trusted(trusted)
	}
	return console.New(o)
}

func (n *node) consoleSource() admin.Source {
	s := admin.Source{
		Admin: n.admin, Drainer: n.drain, Sealer: n.seal, SelectiveRestorer: n.keys, Tracer: n.tracer,
		KeyInspector: n.newInspector(), BackupManager: n.backups, NodeDrainer: drain.NewRemote(n.drain, n.queries),
		ClusterTracer:  observe.NewRequestGatherer(n.tracer, n.queries, n.membership.View),
		MetricsHandler: n.metrics.Handler(), SecurityReporter: securityReporter(n.security),
		Overview: n.monitor,
	}
	for _, setting := range n.cfg.Settings() {
		s.Config = append(s.Config, console.Setting(setting))
	}
	return s
}

// memcacheAdmin implements memcache.Admin.
type memcacheAdmin struct{ n *node }

func (a memcacheAdmin) Stats(emit func(name, value string)) { a.n.metrics.Stats(emit) }

func (a memcacheAdmin) FlushAll(ctx context.Context, delay time.Duration) error {
	return a.n.keys.FlushAll(ctx, delay)
}
