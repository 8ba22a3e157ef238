// Package memcache speaks memcached's text, meta and binary protocols over a Store.
//
// A Server accepts connections; each connection is one goroutine that reads what is there, parses
// every complete request of it into one batch, executes the batch in the configured Order, and answers
// with one write. DESIGN.md walks through the loop; docs/reference/protocol.md lists the differences from memcached.
package memcache

import (
	"context"
	"log/slog"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"kai/node/internal/base/caller"
	"kai/node/internal/replication/session"
)

// Store executes operations.
type Store interface {
	// Open opens a session for one connection. It does not block. A connection opens its session with its first
	// operation, so connections that never ask for anything cost the Store nothing.
	Open(session.Client) session.Session
}

// Admin answers the commands that do not act on one key.
type Admin interface {
	// Stats emits the store's and the node's statistics. A name that the server has a value for
	// itself (curr_items, bytes, evictions, limit_maxbytes, …) replaces the server's. A name or value
	// holds no white space but single spaces.
	Stats(emit func(name, value string))
	// FlushAll makes all present records expire after the erasure's delay, and leaves a trace as Audit does. It is
	// called only with Options.FlushAll; an error becomes a SERVER_ERROR. ctx ends when the server stops, which waits
	// for the call.
	FlushAll(ctx context.Context, e caller.Erasure) error
	// Audit leaves a trace of an erasure that a client announces, and returns the time for a restore that undoes it.
	Audit(caller.Erasure) (restoreTime string)
}

// Options configures a Server. Store is required; every other field has a usable zero value.
type Options struct {
	Store Store
	// AwaitStart delays commands on keys, flush_all and listings while the Store is starting. It returns when they
	// should be tried. A connection stops calling it once it has reported started. It may be nil.
	AwaitStart func(context.Context) (waited, started bool)
	// Shared reports whether other servers write to the Store too. If so, the noreply commands of a client that has
	// closed its connection during AwaitStart are refused instead of being applied first. It may be nil.
	Shared func() bool
	// Admin may be nil: no further statistics, and flush_all fails.
	Admin Admin
	// Lister may be nil: keys cannot be dumped.
	Lister Lister
	// Endpoints answers config get cluster, with a version that grows whenever the nodes change. It may be nil.
	Endpoints func() (version uint64, nodes []Endpoint)
	// Client, if not nil, runs first on each connection's goroutine. It consumes a load balancer's header and returns
	// the client's address. An error ends the connection, and is sent to it unless it is io.EOF or Serve is ending.
	Client func(net.Conn) (net.Addr, error)
	// Security turns on TLS and authentication.
	Security Security
	// Version is what version and stats tell: the memcached that clients may take the server for. It must be three
	// numbers with dots, of which the first is not 0: see DESIGN.md. "" means "1.6.27".
	Version string
	// MaxValueBytes bounds a value; 0 means 1 MiB. Larger values are read and thrown away.
	MaxValueBytes int
	// MaxConnections bounds open connections; 0 means 4096. One more is told so and closed.
	MaxConnections int
	// BufferBytes bounds the read buffers that connections hold for large requests; 0 means no bound.
	BufferBytes int64
	// ConnectionBytes bounds the other memory of connections; 0 means no bound. Beyond it, requests wait, new
	// connections are refused, and those whose clients have stalled are closed.
	ConnectionBytes int64
	// SocketExcess returns how many bytes the kernel's socket buffers must give up, or the process may be killed. It may
	// be nil.
	SocketExcess func() int64
	// SpoolDir is a directory for the requests that are still arriving when no read buffer is free, so that slow
	// clients delay nobody else. SpoolBytes returns how large their file may grow now, and must not block. Unless both
	// are set, such requests wait for a buffer. The file also takes the pipelines that have waited in AwaitStart.
	SpoolDir   string
	SpoolBytes func() int64
	// Starved reports that requests are waiting for memory that the Store holds for unwritten replies. It may be nil.
	Starved func() bool
	// Expiration allows an exptime other than 0 (KAI_EXPIRATION).
	Expiration bool
	// MaxExpiry, unless 0, is the longest life that a command may give a value (KAI_MAX_EXPIRY). It needs Expiration.
	MaxExpiry time.Duration
	// FlushAll allows flush_all (KAI_FLUSH_ALL).
	FlushAll bool
	// Order selects which pipelined commands may run concurrently (KAI_PIPELINE_ORDER).
	Order Order
	// ReadGuard, if not nil, keeps a set from replacing a value that its client may have taken for absent.
	ReadGuard ReadGuard
	// NearestReads sets session.Client.Nearest for users without a rule of their own (KAI_READS).
	NearestReads bool
	// CloseOnError closes a connection in the place of a SERVER_ERROR, other than that for a value's size (KAI_ERRORS).
	// It does the same when it refuses flush_all in the text protocol.
	// A user's own rule overrides it.
	CloseOnError bool
	// ShortStats omits most kai_ lines from stats, for monitors with a small buffer (KAI_STATS).
	ShortStats bool
	// RequestTimeout is the Store's request timeout; 0 means 2 s. Once commands of a batch have spent half of it
	// failing, the later ones that ask for a reply are not tried.
	RequestTimeout time.Duration
	// DrainTimeout bounds how long Serve waits, once its context has ended, for clients that do not
	// take their answers; 0 means 5 s. It should exceed the Store's request timeout, or answers to
	// requests in flight may come too late to be sent.
	DrainTimeout time.Duration
	// Overtime reports whether Serve may exceed DrainTimeout for noreply writes that have arrived; nil means never.
	Overtime func() bool
	// Logger may be nil: no logs. Keys and values are never logged.
	Logger *slog.Logger
	// Now is the clock; nil means time.Now.
	Now func() time.Time
	// NowChecked reports whether other nodes have confirmed Now, and then stays true. Until then, commands whose
	// exptime depends on Now are refused. nil means true.
	NowChecked func() bool
}

func (o Options) withDefaults() Options {
	if o.Version == "" {
		o.Version = "1.6.27"
	}
	if o.MaxValueBytes <= 0 {
		o.MaxValueBytes = 1 << 20
	}
	if o.MaxConnections <= 0 {
		o.MaxConnections = 4096
	}
	if o.RequestTimeout <= 0 {
		o.RequestTimeout = 2 * time.Second
	}
	if o.DrainTimeout <= 0 {
		o.DrainTimeout = 5 * time.Second
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	return o
}

// Server serves the memcache protocols. Make it with NewServer, run it with Serve.
type Server struct {
	opt     Options
	started time.Time
	buffers bufferPool
	totals  []shard // counters, sharded by connection
	// resetAt is what the totals were at the last stats reset.
	resetAt [numCounters]atomic.Uint64

	closedOnError rate.Sometimes // limits the log lines of closeInsteadOf
	shortened     rate.Sometimes // limits those of countShortened
	marked        atomic.Bool    // a stop has called MarkInput
	onlyNoreply   atomic.Bool    // and OnlyNoreply
	noreplyUsed   chan struct{}  // see NoreplyUsed
	noteNoreply   func()         // closes it once
	// refusing ends when no further connection is to be accepted.
	refusing  context.Context //nolint:containedctx // a signal
	refuseNew context.CancelFunc

	refusals [numCauses]refusals
	lines    lineBudget
	dumps    atomic.Int32  // listings under way
	waits    atomic.Uint32 // calls of Options.AwaitStart that have waited
	order    startOrder
	large    bufferBudget
	memory   memory
	spool    spool
	guard    *guard // nil without Options.Security

	mu     sync.Mutex
	conns  map[int]*conn // by ID: an order that depends on addresses would not replay in simulations
	serial int           // numbers connections, to spread them over the shards
}

// NewServer makes a server; it starts nothing.
func NewServer(o Options) *Server {
	o = o.withDefaults()
	s := &Server{
		opt:     o,
		started: o.Now(),
		totals:  make([]shard, 2*runtime.GOMAXPROCS(0)),
		conns:   make(map[int]*conn),
	}
	s.refusing, s.refuseNew = context.WithCancel(context.Background())
	s.noreplyUsed = make(chan struct{})
	s.noteNoreply = sync.OnceFunc(func() { close(s.noreplyUsed) })
	s.buffers.max = max(maxLine, maxShortLine+o.MaxValueBytes+2)
	s.spool.init(&o)
	s.large.init(&s.buffers, o.BufferBytes, s.spool.enabled())
	s.memory.init(o.ConnectionBytes)
	chunks := int64(sharedChunks)
	if o.ConnectionBytes > 0 {
		chunks = min(chunks, o.ConnectionBytes/8/chunkBytes)
	}
	s.lines = lineBudget{shared: make(chan struct{}, chunks), overdraft: make(chan struct{}, 1)}
	if security := &s.opt.Security; security.enabled() {
		s.guard = &guard{tls: security.tlsConfig(), admitWithin: admitWithin}
		s.guard.skippedLogins.Interval = time.Minute
	}
	s.closedOnError.Interval, s.shortened.Interval = time.Minute, time.Hour
	for k := range s.refusals {
		s.refusals[k].log.Interval = time.Minute
	}
	return s
}
