// Package keyspace is a node's one entry point for key operations: client sessions, mutations forwarded by peers,
// flush_all, listings and restores. All writes pass the same gate, so a node that is being sealed starts none.
package keyspace

import (
	"context"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/frontend/hotkeys"
	"kai/node/internal/replication/session"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// Gate decides whether the node accepts writes. *lifecycle.Machine implements it.
type Gate interface {
	// Refusal returns why writes are refused, or nil. It is called for every batch and must be cheap.
	Refusal() error
	// Closed reports whether there is a Refusal.
	Closed() bool
}

// Options are the dependencies that exist before the cluster does. Gate is required.
type Options struct {
	Self ring.NodeID
	Gate Gate
	// MaxValueBytes and Expiration limit restored records as they limit client writes.
	MaxValueBytes int
	Expiration    bool
	// Sampler, if not nil, observes the sessions that serve clients.
	Sampler *hotkeys.Sampler
	// FlushAll says that clients may send flush_all. Requests then wait for the flush state if it may be out of date,
	// as they always do once the cluster has been flushed.
	FlushAll bool
	// NearestReaders returns the live nodes if clients may use nearest reads, and otherwise none. It may be nil.
	NearestReaders func() []ring.NodeID
	// RequestTimeout bounds how long a flush_all holds back the writes of clients. The default is two seconds.
	RequestTimeout time.Duration
	// Tick is the interval of background work. The default is a second, which is the shortest delay of a flush_all.
	Tick time.Duration
	// Wall decides which records have expired and when a delayed flush is due. The default is time.Now.
	Wall func() time.Time
	// WallChecked reports whether other nodes have confirmed Wall. The default is always.
	WallChecked func() bool
	Logger      *slog.Logger
}

// Cluster holds the dependencies that exist once the cluster is bootstrapped.
type Cluster struct {
	Partitions int
	Quorum     ring.Quorum
	// Open and Forwarded are the coordinator's methods of the same names.
	Open      session.Opener
	Forwarded func(*message.Call)
	Table     interface {
		Configuration(ring.Partition) ring.Configuration
	}
	Peers cluster.Peers
	Eras  Eras
	Meta  cluster.Meta
	// LimitEra calls the methods of that name of the replica and the coordinator.
	LimitEra func(uint32)
	// Horizon is the method of the replica's fence.
	Horizon func() time.Time
	// Nodes returns the live nodes that have a slot.
	Nodes func() []ring.NodeID
	// Heads and Held are the replica's methods of the same names. Held may be nil.
	Heads func(p ring.Partition, after []byte, visit func(key, head []byte, omitted int) error) error
	Held  func() (records, bytes uint64)

	probes func() []uint32 // see findProbes
}

// Keyspace implements memcache.Lister. It is safe for concurrent use.
type Keyspace struct {
	opts    Options
	cluster atomic.Pointer[Cluster]
	flushes flushTracker
	barrier flushBarrier
}

// New returns a Keyspace that refuses every operation until Attach is called. It starts nothing.
func New(opts Options) *Keyspace {
	if opts.Wall == nil {
		opts.Wall = time.Now
	}
	if opts.WallChecked == nil {
		opts.WallChecked = func() bool { return true }
	}
	if opts.Logger == nil {
		opts.Logger = slog.New(slog.DiscardHandler)
	}
	if opts.RequestTimeout == 0 {
		opts.RequestTimeout = 2 * time.Second
	}
	if opts.Tick == 0 {
		opts.Tick = time.Second
	}
	k := &Keyspace{opts: opts}
	k.flushes.wakeRegister, k.flushes.wakePeers = make(chan struct{}, 1), make(chan struct{}, 1)
	k.flushes.trusted.Store(math.MaxInt64)
	return k
}

// Attach starts serving c, including on sessions that are already open.
func (k *Keyspace) Attach(c Cluster) {
	c.probes = sync.OnceValue(func() []uint32 { return findProbes(c.Partitions) })
	k.loadState(&c)
	k.cluster.Store(&c)
	k.flushes.wake()
}

// Run executes delayed flushes and reclaims flushed values until ctx ends. It always returns nil.
func (k *Keyspace) Run(ctx context.Context) error {
	var tasks sync.WaitGroup
	tasks.Go(func() { k.watchRegister(ctx) })
	tasks.Go(func() { k.watchPeers(ctx) })
	tasks.Go(func() { k.reclaimFlushed(ctx) })
	tasks.Wait()
	return nil
}

// Send answers a peer's Mutate or FlushState request. It does not block.
func (k *Keyspace) Send(call *message.Call) {
	switch c := k.cluster.Load(); {
	case c != nil && call.Kind == message.FlushState:
		k.answerExchange(c, call)
	case c == nil || k.opts.Gate.Closed() || k.cannotExpire(call.Key):
		call.Reply.Status = message.NotVoting
		call.Completion.Done(call)
	case !k.trustsState():
		go k.confirmAndForward(c, call.Keep()) // bounded by the calls that a link admits
	default:
		c.Forwarded(call)
	}
}

// confirmAndForward runs a forwarded mutation once the flush state is confirmed, if its sender still waits.
func (k *Keyspace) confirmAndForward(c *Cluster, call *message.Call) {
	began := time.Now()
	err := k.confirmFor(c, []record.Op{{Key: call.Key}})
	if call.Timeout -= time.Since(began); err == nil && call.Timeout > 0 && !k.opts.Gate.Closed() {
		c.Forwarded(call)
		return
	}
	call.Reply = message.Reply{Status: message.NotVoting}
	call.Completion.Done(call)
}

// writable returns the cluster, or the reason why writes are refused.
func (k *Keyspace) writable() (*Cluster, error) {
	c := k.cluster.Load()
	if c == nil {
		return nil, cluster.ErrNotBootstrapped
	}
	if why := k.opts.Gate.Refusal(); why != nil {
		return nil, why
	}
	return c, nil
}
