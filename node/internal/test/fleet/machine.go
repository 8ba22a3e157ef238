package fleet

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/cluster/membership"
	"kai/node/internal/lifecycle/drain"
	"kai/node/internal/member"
)

// restartDelay is how long a machine's supervisor waits before it restarts a node that has failed.
const restartDelay = 2 * time.Second

// machine is one instance of the group: a disk, a clock, and a supervisor that restarts the node after a failure.
type machine struct {
	fleet   *fleet
	name    string
	ip      netip.Addr
	zone    string
	skew    time.Duration
	disk    *disk
	outages bucketFaults

	step    atomic.Int64 // by how much its clock is wrong, besides skew
	ready   atomic.Bool  // the result of the last health check
	notice  notice
	boot    atomic.Pointer[boot]
	process atomic.Pointer[process]
	// stopping is true while the group stops the machine, and after that. A storm then leaves its power alone.
	stopping atomic.Bool
	// clientWaits stands for a connection in the backlog of the supervisor's socket.
	clientWaits atomic.Bool
	// otherBucket, if set, is what the node finds in place of its bucket, as when a share is not mounted.
	otherBucket atomic.Pointer[backup.Bucket]
	// keepsDisk is true if the node's last exit code asked to keep the disk.
	keepsDisk atomic.Bool
	// released is true once the node has completed its termination hook.
	released atomic.Bool
	// rolledBack is true while a story has put an old copy of the disk in place. No other disk may be rejected.
	rolledBack atomic.Bool
}

// boot is the time between a machine's start and its loss of power.
type boot struct {
	power   context.Context
	off     context.CancelFunc
	stop    context.Context // ends at SIGTERM
	sigterm context.CancelFunc
	exited  chan struct{} // the supervisor has ended
}

// mountedBucket is a machine's bucket, unless the machine has an otherBucket.
type mountedBucket struct {
	member.Bucket
	machine *machine
}

func (b mountedBucket) Get(ctx context.Context) (*backup.Bucket, error) {
	if other := b.machine.otherBucket.Load(); other != nil {
		return other, nil
	}
	return b.Bucket.Get(ctx)
}

// notice is the cloud's announcement that it will reclaim a machine. It implements member.Cloud.
type notice struct {
	// by is the deadline of a spot instance, and heldUntil that of a lifecycle hook.
	by, heldUntil time.Time
	noticed       chan struct{}
}

func (n *notice) Noticed() <-chan struct{} { return n.noticed }

func (n *notice) Notice() (by, heldUntil time.Time, noticed bool) {
	select {
	case <-n.noticed:
		return n.by, n.heldUntil, true
	default:
		return by, heldUntil, false
	}
}

// newMachine adds a machine to the group, and so to discovery. It is not started.
func (f *fleet) newMachine() *machine {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.launched++
	m := &machine{
		fleet: f, name: fmt.Sprint("m", f.launched), zone: f.emptiestZone(), skew: f.random.between(0, f.Skew),
		ip:   netip.AddrFrom4([4]byte{10, 0, byte(f.launched >> 8), byte(f.launched)}),
		disk: newDisk(f.random.fork()), notice: notice{noticed: make(chan struct{})},
	}
	f.machines = append(f.machines, m)
	return m
}

func (f *fleet) emptiestZone() string {
	machines := map[string]int{}
	for _, m := range f.machines {
		machines[m.zone]++
	}
	return slices.MinFunc([]string{"a", "b", "c"}, func(a, b string) int { return machines[a] - machines[b] })
}

func (m *machine) String() string { return m.name }

func (m *machine) wall() time.Time { return time.Now().Add(m.skew + time.Duration(m.step.Load())) }

// start powers the machine on. Its node starts after a delay.
func (m *machine) start(delay time.Duration) {
	b := &boot{exited: make(chan struct{})}
	b.power, b.off = context.WithCancel(context.Background())
	b.stop, b.sigterm = context.WithCancel(b.power)
	m.boot.Store(b)
	m.fleet.tasks.Go(func() {
		defer close(b.exited)
		for ; beat.Sleep(b.stop, delay) && m.supervise(b); delay = restartDelay {
		}
	})
}

// supervise runs the node once, and reports whether to start it again.
func (m *machine) supervise(b *boot) (again bool) {
	err := m.runNode(b)
	if m.rolledBack.Load() && errors.Is(err, membership.ErrDirectory) {
		m.fleet.note("old disk rejected", "machine", m, "error", err)
		return false
	}
	_, _, noticed := m.notice.Notice()
	_, sound := m.disk.state()
	empties := errors.Is(err, drain.ErrSuperseded) || errors.Is(err, membership.ErrAbandoned)
	unsaved := errors.Is(err, member.ErrKeepDisk)
	expected := empties || unsaved || errors.Is(err, errKilled) || errors.Is(err, member.ErrNotHibernated)
	failed := err != nil && !expected && !errors.Is(err, member.ErrNotEnded)
	m.keepsDisk.Store(unsaved)
	m.fleet.excuses(failedOnBadDisk, failed && !sound)
	switch {
	case empties:
		m.fleet.note("node starts again empty", "machine", m, "cause", err) // as node.Run and its caller do
		m.disk.empty()
	case err == nil && b.stop.Err() == nil && !noticed && m.fleet.IdleStop == 0:
		m.fleet.fail(fmt.Errorf("%s exited with 0 without a signal", m))
	case err == nil:
		m.fleet.note("exit 0", "machine", m)
	case failed && sound:
		m.fleet.fail(fmt.Errorf("%s failed on a sound disk: %w", m, err))
	case failed || unsaved:
		m.fleet.note("exit 1", "machine", m, "error", err)
	}
	return err != nil
}

// powerOff stops the machine without a word to anyone.
func (m *machine) powerOff() {
	b := m.boot.Load()
	if p := m.process.Load(); p != nil {
		p.end(true)
	}
	b.off()
	<-b.exited
}

// destroy removes the machine and its disk from the group.
func (m *machine) destroy() {
	m.stopping.Store(true)
	m.powerOff()
	f := m.fleet
	f.mu.Lock()
	defer f.mu.Unlock()
	f.machines = slices.DeleteFunc(f.machines, func(other *machine) bool { return other == m })
}

// running returns the machine's process, or nil.
func (m *machine) running() *process {
	if p := m.process.Load(); p != nil && p.alive() {
		return p
	}
	return nil
}
