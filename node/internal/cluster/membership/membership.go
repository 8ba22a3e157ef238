// Package membership knows who is there: it gossips (memberlist), looks for peers without end,
// founds the cluster once, and publishes immutable views. DESIGN.md has the founding protocol.
package membership

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v7"
	"github.com/hashicorp/memberlist"

	"kai/node/internal/base/lograte"
	"kai/node/internal/base/ring"
)

// Membership is one node's part in its cluster. Its methods are safe for concurrent use.
type Membership struct {
	options Options
	log     *slog.Logger
	members *members
	genesis *genesis // belongs to the loop of Run

	view     atomic.Pointer[published]
	founding atomic.Pointer[ring.Founding]
	slot     atomic.Int32 // -1: none
	boot     atomic.Uint64
	draining atomic.Bool
	full     atomic.Bool
	version  atomic.Uint32          // the cluster version
	told     atomic.Pointer[string] // the data that gossip holds of this node
	renewing chan struct{}          // full while gossip is given new data; a mutex would stop virtual time
	whenDone chan struct{}          // closed when founded

	ground   atomic.Pointer[Ground] // what the registry told last; nil: nothing yet
	grounds  chan Ground            // the same, for the loop; room for one
	claimed  chan ring.Founding     // its answers to claims; room for one
	claiming bool                   // one is under way; the loop's own

	silent    atomic.Pointer[[]string] // discovered addresses that did not answer in the last round
	seeds     atomic.Pointer[[]string] // the result of the last look-up; nil if that was of no use
	confirms  chan struct{}            // see Confirm; room for one
	confirmed chan struct{}            // closed once the node has a founding that is not provisional

	copies chan uint64   // see Copies
	inbox  chan []byte   // messages from peers; full: dropped
	outbox chan func()   // what would block the loop; full: dropped
	wake   chan struct{} // discovery should look at once; room for one
	failed chan error    // the first final error; room for one
	ends   atomic.Bool   // there is one: nothing may be founded or joined any more
	ran    atomic.Bool
	born   time.Time
	list   *memberlist.Memberlist
	nudge  chan struct{} // tick at once; room for one
	search atomic.Bool   // every seed has been asked
	stats  counters

	throttle      lograte.Limiter
	claimRetry    *backoff.ExponentialBackOff // used by one claim at a time
	leaving       atomic.Bool
	standing      atomic.Int32 // unlinked, linked or withdrawn
	nextChallenge time.Time    // guarded by memberlist's lock

	// What Trouble tells: of the search for peers, of the registry, of the founding, and of nodes refused.
	astray, unregistered, stuck, refusal atomic.Pointer[trouble]
	// What Blocked reports: genesis.blocked, a discovery that rules out a join, and a failure of the registry.
	stalled, shutOut, bucketFails atomic.Bool
	// lookedOnce is set when discovery has finished its first round.
	lookedOnce atomic.Bool
}

// published is a view and the channel that closes when it is the newest no more.
type published struct {
	view *ring.View
	next chan struct{}
}

type counters struct{ findFailures, joinFailures, refused, dropped, unauthenticated atomic.Uint64 }

// Stats counts what went wrong since the process started.
type Stats struct {
	// FindFailures are look-ups of peers that failed, JoinFailures addresses that did not answer.
	FindFailures, JoinFailures uint64
	// Refused are nodes kept out, counted each time they come; Dropped are messages dropped
	// because a queue was full.
	Refused, Dropped uint64
	// Unauthenticated counts gossip packets and streams that this node's keys did not accept.
	Unauthenticated uint64
}

const (
	queueLen = 256
	senders  = 4
)

// New checks the options, all at once, and loads the founding. It starts nothing. A node whose
// data directory belongs to a cluster of other settings is refused here, with both values.
func New(o Options) (*Membership, error) {
	o.Timing = o.Timing.withDefaults()
	if err := o.check(); err != nil {
		return nil, err
	}
	g, err := newGenesis(&o)
	if err != nil {
		return nil, err
	}
	m := &Membership{
		options: o, log: o.Logger, born: time.Now(), members: newMembers(), genesis: g, whenDone: make(chan struct{}),
		inbox: make(chan []byte, queueLen), outbox: make(chan func(), queueLen), wake: make(chan struct{}, 1),
		grounds: make(chan Ground, 1), claimed: make(chan ring.Founding, 1), copies: make(chan uint64, 1),
		nudge: make(chan struct{}, 1), renewing: make(chan struct{}, 1), failed: make(chan error, 1),
		confirms: make(chan struct{}, 1), confirmed: make(chan struct{}),
		claimRetry: &backoff.ExponentialBackOff{
			InitialInterval: 2 * o.Timing.Founding, MaxInterval: 5 * o.Timing.Survey, Multiplier: 2, RandomizationFactor: 0.2,
		},
	}
	if err := m.loadStarts(); err != nil {
		return nil, err
	}
	self := o.Self
	self.Alive, self.ClusterID, self.Slot, self.Backup = true, "", -1, o.Backup
	m.slot.Store(-1)
	m.boot.Store(o.Self.Boot)
	m.silent.Store(new([]string))
	m.publishConfirmation()
	if f := g.founded(); f != nil {
		m.founding.Store(f)
		close(m.whenDone)
		self.ClusterID = f.ClusterID
	}
	m.members.known[self.ID] = &member{info: self, settings: o.settings(), expect: o.Expect, since: time.Now()}
	m.view.Store(&published{&ring.View{Serial: 1, Self: self.ID, Nodes: m.members.list(g.founded(), time.Now())}, make(chan struct{})})
	return m, nil
}

// View returns the newest view; never nil. It must not be changed.
func (m *Membership) View() *ring.View { return m.view.Load().view }

// Changed returns a channel that closes when the view that is newest now is so no more. Take it
// before View, and no change is missed.
func (m *Membership) Changed() <-chan struct{} { return m.view.Load().next }

// Founded returns the founding of the cluster, once there is one. It must not be changed.
func (m *Membership) Founded() (ring.Founding, bool) {
	if f := m.founding.Load(); f != nil {
		return *f, true
	}
	return ring.Founding{}, false
}

// WhenFounded returns a channel that closes when Founded has an answer.
func (m *Membership) WhenFounded() <-chan struct{} { return m.whenDone }

// Stats returns the counters.
func (m *Membership) Stats() Stats {
	return Stats{
		FindFailures: m.stats.findFailures.Load(), JoinFailures: m.stats.joinFailures.Load(),
		Refused: m.stats.refused.Load(), Dropped: m.stats.dropped.Load(),
		Unauthenticated: m.stats.unauthenticated.Load(),
	}
}

func (m *Membership) clusterID() string {
	if f := m.founding.Load(); f != nil {
		return f.ClusterID
	}
	return ""
}

// Run takes part until ctx ends, then says good-bye and returns nil; it returns an error as soon
// as this node must not go on: its disk fails, was rolled back or copied, or its settings are not
// those of the cluster it met. It may be called once.
func (m *Membership) Run(ctx context.Context) error {
	if m.ran.Swap(true) {
		return errors.New("membership: Run was called twice")
	}
	list, err := m.createList()
	if err != nil {
		return fmt.Errorf("membership: cannot listen on %s (KAI_GOSSIP_LISTEN): %w; "+
			"use an address that this machine has, or :PORT for all interfaces, with a port that is free for both TCP and UDP",
			m.options.Bind, err)
	}
	m.list = list

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var children sync.WaitGroup
	children.Go(func() { m.discover(ctx) })
	for range senders {
		children.Go(func() { m.sendAll(ctx) })
	}
	children.Go(func() { m.loop(ctx, &children) })
	if m.options.Starts != nil {
		children.Go(func() { m.storeStarts(ctx) })
	}
	if m.options.Registry != nil {
		children.Go(func() { m.survey(ctx) })
	}

	select {
	case <-ctx.Done():
	case err = <-m.failed:
		if !errors.Is(err, ErrAbandoned) {
			m.log.Error("this node cannot stay in the cluster and is stopping", "error", err)
		}
	}
	cancel()
	m.leave(err)
	children.Wait()
	if e := list.Shutdown(); e != nil {
		err = errors.Join(err, fmt.Errorf("membership: shut down: %w", e))
	}
	return err
}

// fail ends Run with err; only the first counts.
func (m *Membership) fail(err error) {
	m.ends.Store(true)
	select {
	case m.failed <- err:
	default:
	}
}

// loop owns the founding and the views.
func (m *Membership) loop(ctx context.Context, children *sync.WaitGroup) {
	tick := time.NewTicker(m.options.Timing.Founding)
	defer tick.Stop()
	for {
		var out []outgoing
		var err error
		select {
		case <-ctx.Done():
			return
		case b := <-m.inbox:
			out, err = m.receive(b)
		case <-tick.C: // also because the dead are forgotten by time alone
			out, err = m.tick()
			m.retell()
		case <-m.nudge:
			out, err = m.tick()
		case g := <-m.grounds:
			m.ground.Store(&g)
			out, err = m.genesis.onGround(time.Now(), g)
			m.hurry()
		case f := <-m.claimed:
			if m.claiming = false; f.ClusterID != "" {
				out, err = m.genesis.onClaimed(time.Now(), &f)
			}
		case <-m.confirms:
			out, err = m.genesis.confirm()
		case <-m.members.dirty:
			m.hurry()
		}
		if err != nil {
			m.fail(err)
			return
		}
		m.publishConfirmation()
		m.adopt()
		m.stuck.Store(m.genesis.trouble)
		m.stalled.Store(m.genesis.blocked)
		if f := m.genesis.claim; f != nil && !m.claiming {
			m.genesis.claim, m.claiming = nil, true
			children.Go(func() { m.claim(ctx, *f) })
		}
		for _, o := range out {
			if to, ok := m.members.address(o.to); ok {
				m.post(to, o.message)
			}
		}
		m.publish()
	}
}

// hurry lets a node that is bound to no cluster act on news at once, instead of at the next tick.
func (m *Membership) hurry() {
	if s := m.genesis.state; s.Founded == nil && s.Vote == nil {
		signal(m.nudge)
	}
}

// survey looks at the registry until there is a founding, more seldom after a while: looks cost money.
func (m *Membership) survey(ctx context.Context) {
	interval := m.options.Timing.Survey
	pause := backoff.ExponentialBackOff{InitialInterval: interval, MaxInterval: 5 * interval, Multiplier: 1.125}
	for ctx.Err() == nil && m.founding.Load() == nil {
		look, cancel := context.WithTimeout(ctx, m.options.Timing.Claim)
		ground, err := m.options.Registry.Ground(look)
		cancel()
		m.bucketFails.Store(err != nil)
		if err != nil && ctx.Err() == nil {
			m.log.Warn("cannot read the cluster registration from the bucket; retrying", "error", err)
			m.unregistered.Store(&trouble{"cannot read the cluster registration from the bucket: " + err.Error(),
				time.Now()})
		}
		if err == nil {
			select {
			case m.grounds <- ground:
			case <-ctx.Done():
			}
		}
		select {
		case <-ctx.Done():
		case <-m.whenDone:
		case <-time.After(pause.NextBackOff()):
		}
	}
}

// claim asks the registry for a founding to be the one, and tells the loop what it answers: nothing after an error.
func (m *Membership) claim(ctx context.Context, f ring.Founding) {
	attempt, cancel := context.WithTimeout(ctx, m.options.Timing.Claim)
	defer cancel()
	chosen, err := m.options.Registry.Claim(attempt, f)
	if err != nil {
		m.log.Warn("cannot register the cluster in the bucket; retrying", "cluster_id", f.ClusterID, "error", err)
		m.unregistered.Store(&trouble{"cannot register the cluster in the bucket: " + err.Error(), time.Now()})
		chosen = ring.Founding{}
		select { // the loop claims again as soon as it has the answer
		case <-ctx.Done():
		case <-time.After(m.claimRetry.NextBackOff()):
		}
	}
	m.claimed <- chosen // there is room: one at a time
}

// patientWith is how long the registry may take to tell which cluster counts. One that serves takes new nodes while its bucket is out.
const patientWith = 10 * time.Second

// awaitsGround reports that it has yet to tell: what is within reach may be the last generation, which has ended, and whose nodes still run.
func (m *Membership) awaitsGround() bool {
	return m.options.Registry != nil && m.ground.Load() == nil && time.Since(m.born) < patientWith
}

// over reports whether the registry has another cluster now than the one with that id, or may have.
func (m *Membership) over(clusterID string) bool {
	g := m.ground.Load()
	return m.awaitsGround() || g != nil && (g.Ended == clusterID || g.Founded != nil && (g.Founded.ClusterID != clusterID || g.Hibernated))
}

func (m *Membership) tick() ([]outgoing, error) {
	if m.ends.Load() || m.awaitsGround() {
		return nil, nil
	}
	searched, looked := m.searched(), m.lookedOnce.Load() // first, so that live has what the search has found
	live := m.members.peers(m.options.Self.ID, m.clusterID())
	if m.founding.Load() == nil {
		m.genesis.sighting = m.members.sighting(*m.silent.Load())
		m.genesis.sighting.pending = !looked
	}
	return m.genesis.tick(time.Now(), live, searched)
}

func (m *Membership) receive(b []byte) ([]outgoing, error) {
	msg, err := decodeMessage(b)
	if err != nil {
		m.complain("", "", err)
		return nil, nil
	}
	switch msg.Kind {
	case challenge, response, withdraw:
		return nil, m.onTwin(msg)
	case outdated:
		if msg.To != "" && msg.To != m.options.Self.ID {
			return nil, nil // who had this address before
		}
		return nil, m.checkStart(start{msg.Boot, msg.Process})
	}
	return m.genesis.receive(time.Now(), msg)
}

// adopt makes a founding known that genesis has just reached.
func (m *Membership) adopt() {
	f := m.genesis.founded()
	if f == nil || m.founding.Load() != nil {
		return
	}
	m.founding.Store(f)
	m.members.update(m.options.Self.ID, func(o *member) { o.info.ClusterID = f.ClusterID })
	close(m.whenDone)
	m.renew()
}

// renew gossips what this node says of itself anew. One at a time: memberlist asks for the data first, and
// numbers it afterwards, so that of two at once the older data could get the greater number, and stay.
func (m *Membership) renew() {
	m.later(func() {
		m.renewing <- struct{}{}
		defer func() { <-m.renewing }()
		if err := m.list.UpdateNode(m.options.Timing.Stream); err != nil {
			m.log.Debug("gossip metadata update timed out", "error", err)
		}
	})
}

// retell gossips anew if gossip holds something else of this node than it says: a renewal was dropped.
func (m *Membership) retell() {
	if told := m.told.Load(); told != nil && *told != string(m.ownMeta()) {
		m.renew()
	}
}

// ownMeta is what this node says of itself now.
func (m *Membership) ownMeta() []byte {
	told := m.options.meta(m.clusterID(), int(m.slot.Load()), m.draining.Load(), m.full.Load())
	told.Boot, told.Leaving = m.boot.Load(), m.leaving.Load()
	told.Versions.current = uint8(m.version.Load())
	told.Linked = m.standing.Load() == linked
	told.Hung, told.Slow = m.members.hung.Load(), m.members.slow.Load()
	return appendMeta(nil, told)
}

// Boot is this node's boot count.
func (m *Membership) Boot() uint64 { return m.boot.Load() }

// Copies delivers the boot count of each copy of this node's data directory that was started and has withdrawn. The
// receiver should durably raise the node's boot count above it and call SetBoot, so that peers reject the copy even
// while this node is down. It also delivers a count that Options.Repeats shows to be used up.
func (m *Membership) Copies() <-chan uint64 { return m.copies }

// SetBoot raises it, which is on the disk already.
func (m *Membership) SetBoot(boot uint64) {
	m.boot.Store(boot)
	m.members.update(m.options.Self.ID, func(o *member) { o.info.Boot = boot })
	m.renew()
}

// SetDraining says whether this node hands over what it holds, from now on. Run runs.
func (m *Membership) SetDraining(on bool) {
	m.draining.Store(on)
	m.members.update(m.options.Self.ID, func(o *member) { o.info.Draining = on })
	m.renew()
}

// SetFull says whether this node has no room for more partitions, from now on. Run runs.
func (m *Membership) SetFull(on bool) {
	m.full.Store(on)
	m.members.update(m.options.Self.ID, func(o *member) { o.info.Full = on })
	m.renew()
}

// SetClusterVersion publishes the cluster version that this node uses.
func (m *Membership) SetClusterVersion(version uint8) {
	m.version.Store(uint32(version))
	m.renew()
}

// SetSlot says which slot this node has, from now on: it may hold partitions.
func (m *Membership) SetSlot(slot uint16) {
	m.slot.Store(int32(slot))
	m.members.update(m.options.Self.ID, func(o *member) { o.info.Slot = int(slot) })
	m.renew()
}

// publish makes a new view if anything in it is new.
func (m *Membership) publish() {
	old := m.view.Load()
	nodes := m.members.list(m.founding.Load(), time.Now())
	if slices.Equal(nodes, old.view.Nodes) {
		return
	}
	m.view.Store(&published{&ring.View{Serial: old.view.Serial + 1, Self: old.view.Self, Nodes: nodes}, make(chan struct{})})
	close(old.next)
}
