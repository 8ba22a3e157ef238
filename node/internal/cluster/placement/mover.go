package placement

import (
	"context"
	"encoding/binary"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v7"
	"go.opentelemetry.io/otel/attribute"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/storage/basefile"
	"kai/node/internal/wire/flight"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// Replica takes messages for one node: the local replica, or the link to a peer.
type Replica interface {
	Send(call *message.Call)
	Flush()
	Healthy() bool
}

// Local is this node's own replica. *replica.Replica implements it.
type Local interface {
	// Learn stores a record that another replica holds, unless there is a newer state here. It may
	// wait for the disk before it returns; the call's completion hears when it is staged and durable.
	Learn(call *message.Call)
	// Pulled, MarkPulled: see replica.Replica.
	Pulled(p ring.Partition, epoch uint32) bool
	MarkPulled(p ring.Partition, epoch uint32, fence record.Ballot, done func(error))
	basefile.Receiver
}

// Options of NewMover. Every function is required, unless its comment says otherwise.
type Options struct {
	Self       ring.NodeID
	Partitions int
	Quorum     ring.Quorum
	// Configuration is what this node knows of a partition.
	Configuration func(ring.Partition) ring.Configuration
	// Adopt takes a newer one, durably, and does not wait for that.
	Adopt func(ring.Partition, ring.Configuration)
	// Peer is the way to a node, this one included.
	Peer  func(ring.NodeID) Replica
	Local Local
	// Decide makes value the value of key, unless it has one, and tells the value that it has then, for
	// good: one register of the cluster. Its errors mean: not known, ask again.
	Decide func(ctx context.Context, key, value []byte) (chosen []byte, err error)
	// Renew has the state of key, of a partition that this node holds, accepted anew by a write quorum at a ballot of today, and reports whether that is certain.
	// It blocks.
	Renew func(key []byte) bool
	// Plan says which nodes should hold each partition, by preference, given the configurations of now (the
	// mover's memory, valid until it returns); nil if that is not this node's to say, or all is well. One node should plan at a time, because plans of
	// nodes that see different things would undo each other's; that is all that hangs on it. Plan is nil in simulations that
	// choose the moves themselves.
	Plan func(current []ring.Configuration) [][]ring.NodeID
	// Gone tells, since the last Plan that answered, whether a node is to hold nothing: a move to it is
	// taken back.
	Gone func(ring.NodeID) bool
	// Full tells, likewise, whether it can take no more than it holds, since it has no room, or is away: a move that brings it a partition is taken back, too.
	Full func(ring.NodeID) bool
	// DiskFull reports whether a node says that its disk is full. Unlike Full, it needs no plan.
	DiskFull func(ring.NodeID) bool
	// Everybody is the nodes that are told of new configurations beside those concerned, so that each
	// can plan, and asked for those they know.
	Everybody func() []ring.NodeID
	// ReadSnapshot supplies a new member with records, so that peers send only what has changed. It may be nil.
	ReadSnapshot SnapshotReader
	// Moves bounds the partitions that move at a time.
	Moves int
	// Pacer of what is taken over; nil for none.
	Pacer *Pacer
	// Unthrottled reports whether a partition must be pulled without waiting for the Pacer.
	Unthrottled func(ring.Partition) bool
	// Unavailable hints that the cluster could not load a partition from its initial snapshot.
	Unavailable func(ring.Partition) bool
	// JoinUnloaded reports whether that still holds at the joint configuration c. If so, and if this node is a new
	// member, it has durably withheld the partition. Unavailable requires it.
	JoinUnloaded func(ctx context.Context, p ring.Partition, c ring.Configuration) (bool, error)
	// Pressing reports whether moving a partition restores its redundancy or must meet a deadline. Such a move does
	// not yield to clients or wait for other moves, but keeps to the Pacer's highest rate.
	Pressing func(ring.Partition) bool
	// Backlogged reports whether the local store asks bulk writers to wait.
	Backlogged func() bool
	// Timeout of one message.
	Timeout time.Duration
	// Tick is how often to look for something to do.
	Tick time.Duration
	// Changed returns a channel that is closed at the next change of the nodes that Plan sees. With it, a mover that has
	// long had nothing to do looks only every few ticks. With a nil channel, it looks at every tick.
	Changed func() <-chan struct{}
	Logger  *slog.Logger
}

// Mover moves partitions: it decides their next configurations with their members, pulls what this
// node is to hold, and ends moves that anybody began. Rival movers are harmless, and so is the end of
// one at any moment: another finishes (DESIGN.md). Safe for concurrent use.
type Mover struct {
	o       Options
	mu      sync.Mutex
	busy    map[ring.Partition]bool          // driven here
	pulls   map[ring.Partition]bool          // pulled here
	undone  map[ring.Partition]bool          // taken back here
	gathers map[ring.Partition]*gathering    // see AnswerGather
	life    context.Context                  // Run's, while it runs
	urgent  map[ring.Partition][]ring.NodeID // planned, and held by too few, or by somebody who is gone, or leaves; Run's own, as are the next six
	todo    map[ring.Partition][]ring.NodeID // the others that are planned
	seen    []ring.Configuration             // what the last plan was made of; its memory is used again
	ready   time.Time                        // when the last plan was ready,
	took    time.Duration                    // and how long that took
	waits   time.Time                        // since when plans wait for a node, or when that was said last
	joint   map[ring.Partition]time.Time     // that move, as seen last, and since when
	woken   map[ring.Partition]bool          // to be looked at
	wake    chan struct{}                    // room for one
	loaded  map[ring.Partition]preloaded     // the last attempt to load a snapshot
	heard   map[ring.NodeID]bool             // who has told all configurations it knows
	next    int                              // to be asked for them
	doubts  int                              // how often they were to be asked anew
	doubt   chan struct{}                    // room for one
	tasks   sync.WaitGroup

	// critical are the planned moves of partitions whose quorum depends on a node that is leaving. Only Run uses it.
	critical map[ring.Partition][]ring.NodeID

	// failing has the partitions whose pulls fail here.
	failing map[ring.Partition]setback
	// blocked has the partitions whose moves gave up their slots, and retries their planned moves. Only Run uses them.
	blocked map[ring.Partition]setback
	retries map[ring.Partition][]ring.NodeID

	// ended has the joint epochs whose successor was decided here since the last tick, but may not be stored yet.
	ended map[ring.Partition]uint32

	// Pulls that yield to clients hold their memory for long, so the others have their own.
	yielding, hurried *window

	counters Counters
}

// NewMover makes a mover; it starts nothing.
func NewMover(o Options) *Mover {
	return &Mover{o: o, yielding: newWindow(), hurried: newWindow(), ended: map[ring.Partition]uint32{},
		busy: map[ring.Partition]bool{}, pulls: map[ring.Partition]bool{}, undone: map[ring.Partition]bool{},
		failing: map[ring.Partition]setback{}, blocked: map[ring.Partition]setback{},
		gathers: map[ring.Partition]*gathering{},
		joint:   map[ring.Partition]time.Time{}, woken: map[ring.Partition]bool{}, wake: make(chan struct{}, 1), doubt: make(chan struct{}, 1), heard: map[ring.NodeID]bool{}, loaded: map[ring.Partition]preloaded{}}
}

// askPause is how long a node that has not pulled is left alone, at first.
const askPause = 5 * time.Millisecond

// newBackOff doubles from askPause up to limit. It has no jitter, so that simulations are reproducible.
func newBackOff(limit time.Duration) *backoff.ExponentialBackOff {
	return &backoff.ExponentialBackOff{InitialInterval: askPause, Multiplier: 2, MaxInterval: limit}
}

// Run looks for something to do until ctx ends, and returns when all it began has ended.
func (m *Mover) Run(ctx context.Context) error {
	defer m.tasks.Wait()
	m.live(ctx)
	defer m.dies()
	tick := time.NewTicker(m.o.Tick)
	defer tick.Stop()
	m.tasks.Go(func() { m.learn(ctx) })
	m.lookAtAll(ctx)
	for idle, changed := 0, m.o.Changed(); ; {
		m.start(ctx)
		ticks := tick.C
		if idle >= restAfter && changed != nil {
			tick.Stop()
			ticks = beat.Next(restTicks * m.o.Tick)
		}
		stirred := true
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
			changed = m.o.Changed()
		case <-m.wake:
			m.lookAtWoken(ctx)
		case <-ticks:
			m.plan(ctx)
			m.lookAtAll(ctx)
			stirred = m.queued()+len(m.joint) > 0 || !m.waits.IsZero()
		}
		if !stirred {
			idle++
			continue
		}
		if idle >= restAfter {
			tick.Reset(m.o.Tick)
		}
		idle = 0
	}
}

// After restAfter ticks without work or news, a mover looks only every restTicks.
const restAfter, restTicks = 25, 5

func (m *Mover) lookAtAll(ctx context.Context) {
	m.mu.Lock()
	clear(m.ended) // a successor that this node failed to store is fetched again
	m.mu.Unlock()
	for p := range ring.Partition(m.o.Partitions) {
		m.look(ctx, p)
	}
}

// lookAtWoken looks at the partitions that Wake named, and at those that move: there may be room for
// them now. All of them would take the longer the more there are, at each of the cluster's moves.
func (m *Mover) lookAtWoken(ctx context.Context) {
	m.mu.Lock()
	woken := m.woken
	m.woken = map[ring.Partition]bool{}
	m.mu.Unlock()
	for p := range m.joint {
		woken[p] = true
	}
	for _, p := range slices.Sorted(maps.Keys(woken)) {
		m.look(ctx, p)
	}
}

// dies ends it: nothing is begun by others' messages any more.
func (m *Mover) dies() {
	m.mu.Lock()
	m.life = nil
	m.mu.Unlock()
}

// live says what those that are begun by others' messages live by.
func (m *Mover) live(ctx context.Context) {
	m.mu.Lock()
	m.life = ctx
	m.mu.Unlock()
}

// Wake has Run look at p at once: for whoever knows that a configuration of it was adopted. It does not
// block. Without it Run looks at each tick.
func (m *Mover) Wake(p ring.Partition) {
	m.mu.Lock()
	m.woken[p] = true
	m.mu.Unlock()
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

// look begins what is to be done for p, if there is room.
func (m *Mover) look(ctx context.Context, p ring.Partition) {
	c := m.o.Configuration(p)
	if len(c.Next) == 0 {
		delete(m.joint, p)
		return
	}
	if m.joint[p].IsZero() {
		m.joint[p] = time.Now()
	}
	if slices.Contains(c.Next, m.o.Self) && needsPull(c, m.o.Self, m.o.Quorum) && !m.o.Local.Pulled(p, c.Epoch) {
		m.begin(ctx, m.pulls, p, c, func(ctx context.Context) error { return m.pullOrYield(ctx, p, c) }, "pull")
	}
	m.mu.Lock()
	ended := m.ended[p] == c.Epoch
	m.mu.Unlock()
	if !ended && m.drives(c, time.Since(m.joint[p])) {
		m.begin(ctx, m.busy, p, c, func(ctx context.Context) error { return m.finish(ctx, p, c) }, "move")
	}
}

func names(ids []ring.NodeID) (names []string) {
	for _, id := range ids {
		names = append(names, string(id))
	}
	return names
}

// awaitsLong is how long plans wait for a node, each time, before that is said.
const awaitsLong = time.Minute

// awaits reports whether plans wait for what a node knows, if it is one, and says so when that lasts: nothing moves meanwhile, and nobody who is dead is replaced.
func (m *Mover) awaits(id ring.NodeID) bool {
	switch now := time.Now(); {
	case id == "":
		m.waits = time.Time{}
	case m.waits.IsZero():
		m.waits = now
	case now.Sub(m.waits) >= awaitsLong:
		m.waits = now
		m.o.Logger.Warn("rebalancing is blocked by a peer that is alive in gossip but does not answer; "+
			"check that it has started and that its KAI_PEER_LISTEN is reachable", "node", id)
	}
	return id != ""
}

// planRest bounds the time that goes into plans: after each, this many times what it took.
const planRest = 9

// plan asks anew where partitions should be.
func (m *Mover) plan(ctx context.Context) {
	// A large cluster takes its time to plan. Meanwhile what was planned goes on, whatever comes of it.
	if m.o.Plan == nil || time.Since(m.ready) < planRest*m.took || m.awaits(m.silent()) {
		return
	}
	began := time.Now()
	defer func() { m.ready = time.Now(); m.took = m.ready.Sub(began) }()
	if m.seen == nil {
		m.seen = make([]ring.Configuration, m.o.Partitions)
	}
	current := m.seen
	for p := range current {
		c := m.o.Configuration(ring.Partition(p))
		m.noteBlocked(ring.Partition(p), current[p], c)
		current[p] = c
	}
	m.urgent, m.todo = map[ring.Partition][]ring.NodeID{}, map[ring.Partition][]ring.NodeID{}
	m.critical, m.retries = map[ring.Partition][]ring.NodeID{}, map[ring.Partition][]ring.NodeID{}
	for p, target := range m.o.Plan(current) {
		switch c := current[p]; {
		case len(c.Next) > 0 || len(target) == 0 || slices.Equal(target, c.Members):
		case m.wasBlocked(ring.Partition(p), c):
			m.retries[ring.Partition(p)] = target
		case m.isCritical(c):
			m.critical[ring.Partition(p)] = target
		case len(c.Members) < len(target), slices.ContainsFunc(c.Members, m.o.Gone):
			m.urgent[ring.Partition(p)] = target
		default:
			m.todo[ring.Partition(p)] = target
		}
	}
	for p, c := range current {
		if m.inVain(c) {
			m.begin(ctx, m.undone, ring.Partition(p), c, func(ctx context.Context) error { return m.Undo(ctx, ring.Partition(p)) }, "undo")
		}
	}
}

// start begins planned moves, as many as may go on at once. What lacks a replica, or soon will, comes first: a cluster that grows may move partitions for hours, and who leaves has minutes.
func (m *Mover) start(ctx context.Context) {
	if m.queued() == 0 {
		return
	}
	// Faster moves do not queue behind the slower ones that are under way.
	moving, yielding := m.moving()
	extra, pressed := 0, 0
	if anyOf(m.critical, m.o.Pressing) || anyOf(m.urgent, m.o.Pressing) {
		pressed = min(yielding, m.o.Moves)
		extra = pressed
	}
	if anyOf(m.critical, m.o.Unthrottled) {
		extra = m.o.Moves
	}
	room := m.startSome(ctx, m.critical, m.o.Moves+extra-moving) - extra
	room = m.startSome(ctx, m.urgent, room+pressed) - pressed
	room = m.startSome(ctx, m.todo, room)
	m.startSome(ctx, m.retries, room)
}

// queued counts the planned moves that have not begun.
func (m *Mover) queued() int { return len(m.critical) + len(m.urgent) + len(m.todo) + len(m.retries) }

func anyOf(planned map[ring.Partition][]ring.NodeID, is func(ring.Partition) bool) bool {
	for p := range planned {
		if is(p) {
			return true
		}
	}
	return false
}

// isCritical reports whether a member is leaving and the healthy members that stay are no quorum.
func (m *Mover) isCritical(c ring.Configuration) bool {
	if !slices.ContainsFunc(c.Members, m.o.Gone) {
		return false
	}
	staying := func(id ring.NodeID) bool { return !m.o.Gone(id) && m.healthy(id) }
	return !replicas.ReadWrite.Met(m.o.Quorum, c.Members, staying)
}

// pacer returns the Pacer for transfers of p. A nil Pacer never waits.
func (m *Mover) pacer(p ring.Partition) *Pacer {
	switch {
	case m.o.Unthrottled(p):
		return nil
	case m.o.Pressing(p):
		return m.o.Pacer.Unbudgeted()
	}
	return m.o.Pacer
}

// startSome begins up to room of the planned moves, takes them out, and returns how much room is left.
func (m *Mover) startSome(ctx context.Context, planned map[ring.Partition][]ring.NodeID, room int) int {
	for p, target := range planned {
		if room <= 0 {
			break
		}
		c := m.o.Configuration(p)
		if c.Epoch != m.seen[p].Epoch {
			delete(planned, p) // planned for other members: three may be there by now, and this be a plan for the two of before
			continue
		}
		if !m.decidable(c) {
			continue // it would keep others waiting until it is given up, again and again
		}
		joint := ring.Configuration{Epoch: c.Epoch + 1, Members: c.Members, Next: target}
		if m.precedesRepair(joint, func(id ring.NodeID) bool { return !m.healthy(id) }) {
			continue // the links notice a failure seconds before gossip does
		}
		if m.begin(ctx, m.busy, p, joint, func(ctx context.Context) error { return m.move(ctx, p, c, target) }, "move") {
			delete(planned, p)
			room--
		}
	}
	return room
}

// driveAfter is how long each healthy member that comes before this one may take to end a move, until this one tries as well.
const driveAfter = 10 * time.Second

// drives reports whether it is this node's turn to move a partition of that configuration, which has moved for so long: the first
// healthy member's, by this node's hints. It is no right: any node may. So others do, too, in the end: the first one's disk may hang, and it does not even follow.
func (m *Mover) drives(c ring.Configuration, moved time.Duration) bool {
	for _, id := range c.Members {
		if id == m.o.Self {
			return true
		}
		if m.o.Peer(id).Healthy() {
			if moved -= driveAfter; moved < 0 {
				return false
			}
		}
	}
	return false
}

// begin runs do, unless it runs already for p or there is no room. All that nodes do for one joint configuration is one trace.
func (m *Mover) begin(ctx context.Context, running map[ring.Partition]bool, p ring.Partition, joint ring.Configuration, do func(context.Context) error, what string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if running[p] || len(running) >= 2*m.o.Moves {
		return false
	}
	running[p] = true
	m.tasks.Go(func() {
		ctx, end := flight.Work(ctx, what, "move "+string(AppendConfiguration(binary.BigEndian.AppendUint32(nil, uint32(p)), joint)), nil, attribute.Int("kai.partition", int(p)), attribute.Int("kai.epoch", int(joint.Epoch)),
			attribute.StringSlice("kai.members", names(joint.Members)), attribute.StringSlice("kai.members.next", names(joint.Next)))
		err := do(ctx)
		end(err)
		if err != nil && !errors.Is(err, context.Canceled) {
			m.o.Logger.DebugContext(ctx, what+" interrupted", "partition", p, "error", err)
		}
		m.mu.Lock()
		delete(running, p)
		m.mu.Unlock()
		if err == nil && m.o.Configuration(p).Epoch >= joint.Epoch {
			m.Wake(p) // the next step may have found this one still running
		}
	})
	return true
}
