package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"golang.org/x/sync/errgroup"

	"kai/node/internal/lifecycle/drain"
)

// stopTimeout is how long components may take to stop, in addition to the request timeout.
const stopTimeout = time.Minute

// Task is background work. Run returns when ctx ends, or earlier. An error stops the member.
type Task struct {
	Name string
	// Run is nil for a task that is turned off.
	Run func(ctx context.Context) error
}

// Host is what the process around a member adds to Run.
type Host struct {
	Clients []net.Listener
	Peers   net.Listener
	// ClientWaits reports whether a connection waits for the next start, after Clients are closed. It may be nil.
	ClientWaits func() bool
	// Disk, Gossip and Background run in the stages of the store, of gossip and of the data path. Gossip must include
	// the Membership.
	Disk, Gossip, Background []Task
	// Stopped, if not nil, is called after the stages have stopped and before the store closes.
	Stopped func()
}

// Run runs the member until ctx ends, the cloud terminates the machine, the node is idle, or a task fails. It starts
// the stages from the bottom up and stops them from the top down, so that each outlives those that use it. It closes
// the store. After ErrNotHibernated, run a new member on the same disk. After ErrKeepDisk, exit with a failure.
func (m *Member) Run(ctx context.Context, h Host) error {
	failed, fail := context.WithCancel(context.Background())
	defer fail()
	disk := m.startStage("store", fail, append(h.Disk, Task{"store", m.runStore})...)
	gossip := m.startStage("gossip", fail, h.Gossip...)
	links := m.startStage("links", fail, append(h.Background,
		Task{"links", func(ctx context.Context) error { return m.Mesh.Run(ctx, m.membership, m.newPeerClient) }},
		Task{"data path", m.RunDataPath}, Task{"recovery", m.runRecoverer}, Task{"clock", m.Time.Run},
		Task{"tail compaction", m.compactOrigin})...)
	peers := m.startStage("peers", fail,
		Task{"peers", func(ctx context.Context) error { return m.Peers.Serve(ctx, h.Peers) }},
		Task{"queries", m.Queries.Run}, Task{"read guard", m.ReadGuard.Run})
	port := m.newClientPort(h.Clients, h.ClientWaits != nil)
	m.port.Store(port)
	if ctx.Err() != nil {
		port.withdraw() // this run only hibernates, and must not take the clients that wait for the next one
	}
	clients := m.startStage("clients", fail, Task{"clients", port.serve},
		Task{"admission", m.Admission.Run}, Task{"keyspace", m.Keys.Run}, Task{"sampler", m.Sampler.Run},
		Task{"readiness", m.Lifecycle.Run})
	select {
	case <-ctx.Done():
	case <-m.o.Cloud.Noticed():
	case <-failed.Done():
	case <-port.idle:
		unsaved := m.stopIdle(failed, ctx, port, h.ClientWaits)
		return cmp.Or(m.stop(h, clients, peers, links, gossip, disk), unsaved)
	}
	var result drain.Result
	if failed.Err() == nil {
		port.withdraw()
		// A failure ends the drain: a node that a copy has superseded must not keep voting.
		deadline := time.Now().Add(cmp.Or(m.cfg.DrainTimeout, drain.InputWithoutDrain))
		m.overtime.Store(true) // the stop may end the client port, and bounds its own wait for that
		result = m.Drain.Stop(failed, ctx.Done())
		defer m.allowOvertime(deadline)()
	} else {
		m.Lifecycle.SetStopping("a part of the node has ended")
	}
	unsaved := m.release(result)
	return cmp.Or(m.stop(h, clients, peers, links, gossip, disk), unsaved)
}

// allowOvertime lets the client port finish the noreply loads that began during the drain, while stop has time left
// before the deadline. It returns a function that frees its timer.
func (m *Member) allowOvertime(deadline time.Time) (release func() bool) {
	left := min(time.Until(deadline)-m.cfg.RequestTimeout-5*time.Second, stopTimeout*3/4)
	m.overtime.Store(left > 0)
	return time.AfterFunc(left, func() { m.overtime.Store(false) }).Stop
}

// stop ends the stages in order. The wait is bounded because peers do not replace a node while its process runs.
func (m *Member) stop(h Host, stages ...func() error) error {
	stopped := make(chan error, 1)
	go func() {
		var err error
		for _, stop := range stages {
			err = errors.Join(err, stop())
		}
		if h.Stopped != nil {
			h.Stopped()
		}
		stopped <- errors.Join(err, m.closeStore(err == nil))
	}()
	select {
	case err := <-stopped:
		return err
	case <-time.After(m.cfg.RequestTimeout + stopTimeout):
		return errors.New("parts of the node did not stop in time; check whether its disk hangs")
	}
}

// startStage starts tasks that stop together. It calls ended when one of them fails or the stage is stopped.
func (m *Member) startStage(name string, ended func(), tasks ...Task) (stop func() error) {
	ctx, cancel := context.WithCancel(context.Background())
	group, ctx := m.startAll(ctx, tasks...)
	context.AfterFunc(ctx, ended)
	return func() error {
		cancel()
		if err := group.Wait(); err != nil && !errors.Is(err, context.Canceled) {
			return fmt.Errorf("%s: %w", name, err)
		}
		return nil
	}
}

func (m *Member) startAll(ctx context.Context, tasks ...Task) (*errgroup.Group, context.Context) {
	group, ctx := errgroup.WithContext(ctx)
	for _, task := range tasks {
		if run := tuned(m, task).Run; run != nil {
			group.Go(func() error { return run(ctx) })
		}
	}
	return group, ctx
}
