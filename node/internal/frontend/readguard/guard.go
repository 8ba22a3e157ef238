// Package readguard remembers, on all nodes, the keys whose reads have just failed. Many client libraries report a
// failed read as a miss, and their applications then store a new value over the real one, often through another node.
// See DESIGN.md.
package readguard

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/query"
)

const (
	// Window is how long a client may act on a failed read. It is PHP's time limit for a page.
	Window = 30 * time.Second
	// maxReaders bounds each of the two maps of successful reads.
	maxReaders = 1 << 15

	// beatInterval is how often the process notes that it runs. After pausedAfter without a beat, it may have missed
	// failures: that is how long other nodes take to give up on it.
	beatInterval = 500 * time.Millisecond
	pausedAfter  = 750 * time.Millisecond
)

// Options configures a Guard. All fields are required.
type Options struct {
	Queries *query.Service
	// Peers lists the other nodes that are alive or may return.
	Peers func() []ring.NodeID
	// Linked reports whether a node has answered recently.
	Linked func(ring.NodeID) bool
	// Silent reports that a node may be serving out of reach: its machine neither accepts nor refuses a connection.
	Silent func(context.Context, ring.NodeID) bool
	// WriteQuorum is the number of nodes that a write needs.
	WriteQuorum int
}

// Guard implements memcache.ReadGuard. It is safe for concurrent use. Its times are those of clock.Now.
type Guard struct {
	o       Options
	ctx     context.Context // of the feeds and of catching up; cancelled under mu
	cancel  context.CancelFunc
	working sync.WaitGroup

	activeUntil atomic.Int64 // the end of the latest failure's window; 0 without one
	beatAt      atomic.Int64 // 0 until Run
	away        atomic.Bool  // this node has been isolated since its last link came up
	missedAt    atomic.Int64 // when this node last returned from an absence, until it has caught up; else 0

	mu       sync.Mutex
	failures failures
	// readers has the time at which a client last read a protected key. When it is full it replaces olderReaders.
	readers, olderReaders map[reader]time.Duration
	feeds                 map[ring.NodeID]*feed
	progress              chan struct{} // closed and replaced when a feed has news
	catchingUp            chan struct{} // closed when the current catch-up ends; nil without one
}

type reader struct {
	client int
	key    uint64
}

// New returns a Guard that answers the queries of other nodes.
func New(o Options) *Guard {
	g := &Guard{o: o, feeds: map[ring.NodeID]*feed{}, progress: make(chan struct{})}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	g.away.Store(true)
	query.Handle(o.Queries, topicReport, g.receive)
	query.Handle(o.Queries, topicList, g.list)
	return g
}

// Run notices absences of this node, catches up after them and frees expired failures, until ctx ends.
func (g *Guard) Run(ctx context.Context) error {
	for g.beat(); beat.Wait(ctx, beatInterval); g.beat() {
		if g.isolated(0) {
			g.away.Store(true)
		}
		if g.missedAt.Load() != 0 {
			g.working.Go(g.catchUp)
		}
		g.expire()
	}
	g.mu.Lock()
	g.cancel()
	g.mu.Unlock()
	g.working.Wait()
	return nil
}

func (g *Guard) expire() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.failures.expire(clock.Now())
	if g.missedAt.Load() == 0 && clock.Now() >= time.Duration(g.activeUntil.Load()) {
		g.activeUntil.Store(0)
		g.readers, g.olderReaders = nil, nil
		maps.DeleteFunc(g.feeds, func(_ ring.NodeID, f *feed) bool { return !f.running })
	}
}

// Active reports whether any key is protected, or may turn out to be when this node has caught up.
func (g *Guard) Active() bool {
	now := clock.Now()
	return g.behind(now) || now < time.Duration(g.activeUntil.Load())
}

// Failed protects a key that a client of this node could not read. Other nodes hear of it in Announce.
func (g *Guard) Failed(user string, key []byte) { g.add(user, ring.Hash(key)) }

// Dropped is Failed for a read that has ended with its connection. It concerns only later connections.
func (g *Guard) Dropped(user string, key []byte) { g.add(user, droppedKey(ring.Hash(key))) }

func (g *Guard) add(user string, key uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := clock.Now()
	g.failures.add(failure{key: key, user: hashUser(user), at: now, own: true})
	g.activate(now)
}

func hashUser(name string) uint32 { return uint32(ring.Hash([]byte(name))) }

// activate needs mu.
func (g *Guard) activate(failedAt time.Duration) {
	g.activeUntil.Store(max(g.activeUntil.Load(), int64(failedAt+Window)))
}

// Succeeded records that a client knows the key's value or its absence. Call it only while the guard is Active.
func (g *Guard) Succeeded(client int, user string, key []byte) {
	g.mu.Lock()
	defer g.mu.Unlock()
	hash, now := ring.Hash(key), clock.Now()
	if _, failed := g.failures.last(hashUser(user), hash, now, now); !failed && g.missedAt.Load() == 0 {
		return
	}
	if g.readers == nil || len(g.readers) >= maxReaders {
		g.readers, g.olderReaders = map[reader]time.Duration{}, g.readers
	}
	g.readers[reader{client, hash}] = now
}

// Protects reports whether a read of the key has failed within the Window, and the client has not read it since. After
// an absence of this node it first waits briefly to hear of the failures that it has missed.
func (g *Guard) Protects(client int, opened time.Duration, user string, key []byte) bool {
	now := clock.Now()
	if g.behind(now) {
		g.catchUp()
		now = clock.Now()
	}
	if now >= time.Duration(g.activeUntil.Load()) {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	r := reader{client, ring.Hash(key)}
	failedAt, failed := g.failures.last(hashUser(user), r.key, opened, now)
	readAt, read := g.readers[r]
	if !read {
		readAt, read = g.olderReaders[r]
	}
	return failed && (!read || readAt <= failedAt)
}
