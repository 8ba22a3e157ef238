package member

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/host/config"
	"kai/node/internal/lifecycle"
	"kai/node/internal/lifecycle/idle"
	"kai/node/internal/replication/replicas"
)

// ErrNotHibernated means that an idle stop has left acknowledged writes on this node's disk only. The process must not
// exit, but start the node again.
var ErrNotHibernated = errors.New("the idle node could not hibernate")

// clientPort serves clients. It ends before the drain does at an idle stop, and after endNoreply.
type clientPort struct {
	m         *Member
	listeners []net.Listener
	// pausable holds the same listeners with KAI_IDLE_STOP, and none without.
	pausable []*idle.Listener
	// supervised is true if a supervisor keeps the socket open for the next start.
	supervised bool
	// idle is closed when the node should stop for lack of commands, and served when all connections are closed.
	idle, served chan struct{}
	// endNoreply closes quorumEnds. See drain.Clients.EndNoreply.
	endNoreply func()
	quorumEnds chan struct{}
}

func (m *Member) newClientPort(listeners []net.Listener, supervised bool) *clientPort {
	p := &clientPort{m: m, supervised: supervised, idle: make(chan struct{}), served: make(chan struct{})}
	p.quorumEnds = make(chan struct{})
	p.endNoreply = sync.OnceFunc(func() { close(p.quorumEnds) })
	for _, l := range listeners {
		if socket, ok := l.(idle.Socket); ok && m.cfg.IdleStop > 0 {
			pausable := idle.NewListener(socket)
			l, p.pausable = pausable, append(p.pausable, pausable)
		}
		p.listeners = append(p.listeners, l)
	}
	return p
}

func (p *clientPort) serve(ctx context.Context) error {
	ctx, dismiss := context.WithCancel(ctx)
	group, _ := p.m.startAll(ctx, Task{"idle stop", func(ctx context.Context) error {
		if len(p.pausable) > 0 && idle.Await(ctx, p.m.idleOptions(p)) {
			if p.supervised {
				p.withdrawAll() // they are paused, so the server would wait in vain for their queues to empty
			}
			close(p.idle)
			dismiss()
		}
		return nil
	}}, Task{"end of noreply", func(ctx context.Context) error {
		for _, event := range []<-chan struct{}{p.quorumEnds, p.m.Clients.NoreplyUsed()} {
			select {
			case <-event:
			case <-ctx.Done():
				return nil
			}
		}
		dismiss()
		return nil
	}})
	err := p.serveAll(ctx)
	close(p.served)
	dismiss()
	return errors.Join(err, group.Wait())
}

func (p *clientPort) serveAll(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, l := range p.listeners {
		group.Go(func() error { return p.m.Clients.Serve(ctx, l) })
	}
	return group.Wait()
}

// withdraw leaves new connections to the next start, if the node is one that sleeps.
func (p *clientPort) withdraw() {
	if len(p.pausable) > 0 && p.m.alone() {
		p.withdrawAll()
	}
}

func (p *clientPort) withdrawAll() {
	for _, l := range p.pausable {
		l.Withdraw()
	}
}

func (m *Member) idleOptions(p *clientPort) idle.Options {
	o := idle.Options{
		After: m.cfg.IdleStop, Activity: m.activity, Connections: m.Clients.Connections,
		AwaitClose: m.cfg.KeepAwake == config.KeepAwakeConnections, Alone: m.alone, Logger: m.log,
		Settled: func() bool {
			state, _ := m.Lifecycle.State()
			return state == lifecycle.Serving && m.Data().Background.Status() == nil
		},
	}
	if p.supervised {
		o.Listeners = p.pausable
	}
	if m.bucket != nil && (m.cfg.DrainTimeout > 0 || m.cfg.Hibernate) { // the stop writes to the bucket
		o.Probe = m.ProbeBucket
	}
	return tuned(m, o)
}

// alone reports whether no other node belongs to the cluster or holds a partition.
func (m *Member) alone() bool {
	d := m.data.Load()
	if d == nil {
		return true
	}
	other := func(id ring.NodeID) bool { return id != m.self }
	return !slices.ContainsFunc(cluster.LiveMembers(m.membership.View()), other) &&
		!slices.ContainsFunc(replicas.Nodes(cluster.Configurations(d.Table)...), other)
}

// stopIdle drains a node whose clients are being disconnected. signal ends when the process is told to exit.
func (m *Member) stopIdle(ctx, signal context.Context, p *clientPort, clientWaits func() bool) error {
	m.log.Info("stopping because no client has sent a command", "for", m.cfg.IdleStop.String())
	// A load may have crossed the decision to stop. Nothing kills the node before a signal, so there is time for it.
	m.overtime.Store(true)
	select {
	case <-p.served:
	case <-signal.Done():
	case <-m.o.Cloud.Noticed():
	case <-time.After(m.cfg.DrainTimeout):
	}
	m.overtime.Store(false)
	<-p.served
	result := m.Drain.StopIdle(ctx, signal.Done(), clientWaits)
	if m.cfg.Hibernate && !result.Hibernated && signal.Err() == nil {
		m.keepRunning(ctx)
		return ErrNotHibernated
	}
	return m.release(result)
}

// ProbeBucket checks that the member can write, read and list its own bucket. The member must have a bucket.
func (m *Member) ProbeBucket(ctx context.Context) error {
	m.memory.Doubt() // so that Get verifies the bucket
	return m.probeOpenBucket(ctx)
}

func (m *Member) probeOpenBucket(ctx context.Context) error {
	b, err := m.bucket.Get(ctx)
	if err == nil {
		err = backup.Probe(ctx, b)
	}
	if err != nil {
		m.bucket.Reopen()
	}
	return err
}
