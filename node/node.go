// Package node wires the components of one Kai node together, starts them and stops them. See DESIGN.md.
package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"kai/discovery"
	"kai/node/console"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/backupview"
	"kai/node/internal/data/admission"
	"kai/node/internal/data/keyspace"
	"kai/node/internal/data/mesh"
	"kai/node/internal/data/upgrade"
	"kai/node/internal/host/datadir"
	"kai/node/internal/host/limits"
	"kai/node/internal/lifecycle/departure"
	"kai/node/internal/lifecycle/drain"
	"kai/node/internal/lifecycle/seal"
	"kai/node/internal/ops/admin"
	"kai/node/internal/ops/health"
	"kai/node/internal/ops/hotkeys"
	"kai/node/internal/ops/observe"
	"kai/node/internal/ops/query"
	"kai/node/internal/security/secure"
	"kai/node/internal/security/trust"
	"kai/node/membership"
	"kai/node/memcache"
	"kai/node/peer"
	"kai/node/replica"
	"kai/node/store"
)

// node holds the components that exist from start-up. Each of them owns its state.
type node struct {
	cfg    Config
	opts   Options
	log    *slog.Logger
	id     datadir.Identity
	place  discovery.Place
	budget limits.Budget
	trust  trust.Credentials
	files  secure.Watcher // certificates and users
	access *console.Access

	wrongTokens atomic.Uint64 // on the admin port

	store      *store.Store
	disk       *datadir.Disk
	fence      *replica.Fence
	bucket     *archive.Bucket // nil without KAI_BACKUP_URL
	membership *membership.Membership
	upgrade    *upgrade.Tracker
	mesh       *mesh.Mesh
	peers      *peer.Server
	queries    *query.Service
	clients    *memcache.Server
	admission  *admission.Controller
	keys       *keyspace.Keyspace
	sampler    *hotkeys.Sampler
	backups    *backupview.View
	seal       *seal.Seal
	drain      *drain.Drainer
	cloud      *departure.Watcher
	admin      *admin.Admin
	monitor    *health.Monitor
	metrics    *observe.Metrics
	tracer     *observe.Tracer

	data atomic.Pointer[dataPath] // nil until the cluster is bootstrapped
}

// stopTimeout is how long components may take to stop, in addition to the request timeout.
const stopTimeout = time.Minute

// ErrSuperseded means that empty nodes resumed the cluster from its hibernation before this node could. Run has set the
// node's data aside, so the next Run on the same directory joins them as an empty node. It also
// means that this node has abandoned a resume of its own, and has deleted what it had loaded.
var ErrSuperseded = drain.ErrSuperseded

// Run runs a node until ctx ends or its cloud terminates the instance, and returns nil after a clean stop. It waits
// for everything that it started. If that takes over a minute, as with a hung disk, it returns an error and the
// process must exit. After ErrSuperseded, call it again.
func Run(ctx context.Context, cfg Config, opts Options) error {
	l := opts.Listeners
	defer func() { l.Close() }()
	for _, w := range cfg.Warnings() {
		opts.Logger.Warn("check this setting",
			"variable", w.Variable, "value", w.Value, "problem", w.Problem, "fix", w.Fix)
	}
	cfg, err := cfg.ResolveAdvertise(InterfaceAddrs)
	if err != nil {
		return err
	}
	started := time.Now()
	n := &node{cfg: cfg, opts: opts, log: opts.Logger, mesh: mesh.New(), upgrade: new(upgrade.Tracker)}
	if err := n.protectAdminPort(); err != nil {
		return err
	}
	clientSecurity, err := cfg.ClientSecurity(&n.files)
	if err != nil {
		return err
	}
	n.reportExposedPorts()
	if err := n.loadTrust(); err != nil {
		return err
	}
	if cfg.BackupURL != "" {
		n.bucket = archive.NewBucket(bucketOptions(cfg))
		defer n.bucket.Close()
	}
	if err := datadir.FinishDiscard(cfg.DataDir); err != nil {
		return err
	}
	if err := datadir.FinishSetAside(cfg.DataDir, n.log); err != nil {
		return err
	}
	if err := n.openStore(); err != nil { // first, because the store locks the data directory
		return err
	}
	if err := n.identify(ctx); err != nil {
		return errors.Join(err, n.closeUnusedStore())
	}
	n.wireRequests(clientSecurity)
	n.wireOperations(started)
	if ctx.Err() != nil {
		n.log.Info("node stopped")
		return n.closeUnusedStore()
	}
	if opts.Identified != nil {
		err = opts.Identified(Self{
			ID: string(n.id.Node), Cluster: cfg.Cluster, Zone: n.cfg.Zone, Place: n.place,
			Metrics: n.metrics.Gatherer(), SyncsAside: n.store.SyncsAside(),
		})
	}
	if err == nil {
		err = l.bind(cfg.Listen.String(), cfg.PeerListen.String(), cfg.AdminListen.String())
	}
	if err != nil {
		n.metrics.Freeze()
		return errors.Join(err, n.closeUnusedStore())
	}
	return n.run(ctx, l.guarded(n.log))
}

// run starts the stages from the bottom up, and stops them from the top down: each outlives those that use it.
func (n *node) run(ctx context.Context, l Listeners) error {
	failed, fail := context.WithCancel(context.Background())
	defer fail()
	disk := startStage("store", fail, n.runStore, n.disk.Run)
	gossip := startStage("gossip", fail,
		func(ctx context.Context) error { return n.id.RunMembership(ctx, n.membership, n.log) },
		func(ctx context.Context) error { return n.files.Run(ctx, n.log) },
		n.newConsole(l.Admin).Run)
	links := startStage("links", fail,
		func(ctx context.Context) error { return n.mesh.Run(ctx, n.membership, n.newPeerClient) },
		n.runDataPath, n.backups.Run, n.tracer.Run, n.monitor.Run)
	peers := startStage("peers", fail,
		func(ctx context.Context) error { return n.peers.Serve(ctx, l.Peers) }, n.queries.Run)
	clients := startStage("clients", fail,
		func(ctx context.Context) error { return n.clients.Serve(ctx, l.Clients) },
		n.admission.Run, n.keys.Run, n.sampler.Run, n.admin.WatchReadiness)
	n.log.Info("node started", "version", n.opts.Version, "boot", n.id.Boot, "data_dir", n.cfg.DataDir,
		"listen", l.Clients.Addr().String(), "peer_addr", n.cfg.PeerAddr(), "admin", l.Admin.Addr().String())

	watch, stopWatching := context.WithCancel(context.Background())
	var watcher sync.WaitGroup
	watcher.Go(func() { n.cloud.Run(watch) })
	select {
	case <-ctx.Done():
	case <-n.cloud.Noticed():
	case <-failed.Done():
	}
	if failed.Err() == nil {
		// A failure ends the drain: a node that a copy has superseded must not keep voting. Stop logs its own errors.
		n.drain.Stop(failed, ctx.Done())
		n.log.Info("node is stopping")
	}
	err := n.stop(clients, peers, links, gossip, disk)
	stopWatching()
	watcher.Wait()
	n.cloud.Complete(context.Background())
	if errors.Is(err, membership.ErrAbandoned) {
		return n.discard(err)
	}
	if errors.Is(err, ErrSuperseded) {
		return cmp.Or(datadir.SetAside(n.cfg.DataDir, n.log), ErrSuperseded)
	}
	if err == nil {
		n.log.Info("node stopped")
	}
	return err
}

// stop ends the stages in order. The wait is bounded because peers do not replace a node while its process runs.
func (n *node) stop(stages ...stopFunc) error {
	stopped := make(chan error, 1)
	go func() {
		var err error
		for _, stop := range stages {
			err = errors.Join(err, stop())
		}
		n.metrics.Freeze()
		stopped <- errors.Join(err, n.store.Close())
	}()
	select {
	case err := <-stopped:
		return err
	case <-time.After(n.cfg.RequestTimeout + stopTimeout):
		return errors.New("parts of the node did not stop in time; check whether its disk hangs")
	}
}

type (
	// task runs until ctx ends. It may return nil earlier.
	task = func(ctx context.Context) error
	// stopFunc ends a stage and waits for it.
	stopFunc func() error
)

// startStage starts tasks that stop together. It calls ended when one of them fails or the stage is stopped.
func startStage(name string, ended func(), tasks ...task) stopFunc {
	ctx, cancel := context.WithCancel(context.Background())
	group, ctx := startAll(ctx, tasks)
	context.AfterFunc(ctx, ended)
	return func() error {
		cancel()
		if err := group.Wait(); err != nil && !errors.Is(err, context.Canceled) {
			return fmt.Errorf("%s: %w", name, err)
		}
		return nil
	}
}

func startAll(ctx context.Context, tasks []task) (*errgroup.Group, context.Context) {
	group, ctx := errgroup.WithContext(ctx)
	for _, run := range tasks {
		group.Go(func() error { return run(ctx) })
	}
	return group, ctx
}
