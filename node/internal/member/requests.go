package member

import (
	"cmp"
	"context"
	"net"
	"strconv"
	"time"

	"kai/node/internal/base/caller"
	"kai/node/internal/base/limits"
	"kai/node/internal/frontend/admission"
	"kai/node/internal/frontend/hotkeys"
	"kai/node/internal/frontend/keyspace"
	"kai/node/internal/frontend/memcache"
	"kai/node/internal/frontend/proxy"
	"kai/node/internal/host/config"
	"kai/node/internal/lifecycle/idle"
	"kai/node/internal/lifecycle/seal"
	"kai/node/internal/ops/admin"
	"kai/node/internal/replication/quorum"
	"kai/node/internal/wire/peer"
)

// wireRequests creates the components that serve clients and peers. They refuse requests until the data path opens.
func (m *Member) wireRequests() {
	cfg, self := m.cfg, m.self
	m.Seal = seal.New(tuned(m, seal.Options{Self: self, Meta: m.store, Lifecycle: m.Lifecycle, Wall: m.clocks.Now}))
	m.Sampler = hotkeys.New()
	if cfg.IdleStop > 0 {
		m.activity = new(idle.Activity)
	}
	m.Keys = keyspace.New(tuned(m, keyspace.Options{
		Self: self, Gate: m.Lifecycle, MaxValueBytes: int(cfg.MaxValueBytes), Expiration: cfg.Expiration,
		FlushAll: cfg.FlushAll, RequestTimeout: cfg.RequestTimeout, Sampler: m.Sampler, Logger: m.log,
		Wall: m.clocks.Now, WallChecked: m.clocks.Checked, NearestReaders: m.nearestReaders,
	}))
	m.Peers = peer.NewServer(tuned(m, peer.ServerOptions{
		Handler: m, Identity: m.peerIdentity, Admit: m.admitPeer, Logger: m.log,
		BatchEnd: m.Mesh.Flush, Sampled: m.o.Served, MaxValue: config.ValueLimit, Clocks: m.Monotonic,
		TLS: m.o.Links.Trust.Accept, AcceptPlaintext: m.o.Links.Trust.AcceptPlaintext,
		Backlogged: m.store.Backlogged, MaxQueueBytes: int(m.o.Budget.LinkQueue),
		DrainTimeout: max(2*time.Second, cfg.RequestTimeout), // other nodes' clients wait for forwarded requests
	}))
	m.Admission, m.ReadGuard = m.newAdmission(), m.newReadGuard()
	endpoints := &admin.Endpoints{View: m.membership.View, Port: strconv.Itoa(int(cmp.Or(cfg.Listen.Port(), 11211)))}
	endpoints.Share(m.Queries)
	var client func(net.Conn) (net.Addr, error)
	if trusted := cfg.ProxyProtocolFrom.Prefixes(); len(trusted) > 0 {
		client = proxy.Trusted(trusted).Client
	}
	m.Clients = memcache.NewServer(tuned(m, memcache.Options{
		Store: m.activity.Count(m.Admission.Open), AwaitStart: m.Lifecycle.AwaitStart, Admin: memcacheAdmin{m},
		Shared: func() bool { return !m.alone() },
		Now:    m.clocks.Now, NowChecked: m.clocks.Checked, Logger: m.log,
		Lister: lister{m.Keys, m.activity}, Endpoints: endpoints.List, Client: client, Security: m.o.ClientSecurity,
		BufferBytes: m.o.Budget.Requests, ConnectionBytes: m.o.Budget.Connections, Starved: m.Admission.Starved,
		SpoolDir: cfg.DataDir, SpoolBytes: m.spoolBytes, SocketExcess: limits.SocketExcess,
		MaxValueBytes: int(cfg.MaxValueBytes), MaxConnections: limits.MaxConnections(cfg.MaxConnections, m.log),
		Expiration: cfg.Expiration, MaxExpiry: cfg.MaxExpiry, FlushAll: cfg.FlushAll, Order: cfg.PipelineOrder,
		NearestReads: cfg.Reads == config.ReadsNearest, ReadGuard: m.ReadGuard,
		CloseOnError: cfg.Errors == config.ErrorsClose, ShortStats: cfg.Stats == config.StatsShort,
		RequestTimeout: cfg.RequestTimeout, DrainTimeout: cfg.RequestTimeout + 3*time.Second,
		Overtime: m.overtime.Load,
	}))
}

// spoolBytes is 0 while the disk hangs, because a write to it would block its client.
func (m *Member) spoolBytes() int64 {
	if m.Drain.DiskHangs() {
		return 0
	}
	return limits.SpoolBytes(m.o.Usage().Room)
}

// newAdmission puts admission control in front of the keyspace.
func (m *Member) newAdmission() *admission.Controller {
	return admission.New(tuned(m, admission.Options{
		Open: m.Keys.Open, WindowBytes: m.o.Budget.Window(), ReplyBytes: m.o.Budget.Replies,
		RequestTimeout: m.cfg.RequestTimeout,
		Pressure: func(key []byte) quorum.Pressure {
			if d := m.data.Load(); d != nil {
				return d.Coordinator.Pressure(key)
			}
			return quorum.NoQuorum
		},
	}))
}

// Restorer returns what restores records through admission control.
func (m *Member) Restorer() keyspace.Restorer {
	return keyspace.Restorer{Keys: m.Keys, Open: m.activity.Count(m.Admission.Open)}
}

// memcacheAdmin implements memcache.Admin.
type memcacheAdmin struct{ m *Member }

func (a memcacheAdmin) Stats(emit func(name, value string)) {
	if a.m.o.Stats != nil {
		a.m.o.Stats(emit)
	}
	emit("kai_latency_budget_us", strconv.FormatInt(a.m.cfg.LatencyBudget.Microseconds(), 10))
	if a.m.Lifecycle.Holding() {
		emit("kai_starting", "1")
	}
}

func (a memcacheAdmin) FlushAll(ctx context.Context, e caller.Erasure) error {
	a.m.activity.Begin()
	defer a.m.activity.End()
	return a.m.Keys.AnnouncedFlush(ctx, e.Delay, func() { a.Audit(e) })
}

func (a memcacheAdmin) Audit(e caller.Erasure) (restoreTime string) {
	if a.m.o.Audit == nil {
		return ""
	}
	return a.m.o.Audit(e)
}

// lister counts listings as activity.
type lister struct {
	memcache.Lister
	activity *idle.Activity
}

func (l lister) List(ctx context.Context, visit func([]memcache.Item) error) error {
	l.activity.Begin()
	defer l.activity.End()
	return l.Lister.List(ctx, visit)
}
