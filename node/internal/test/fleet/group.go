package fleet

import (
	"context"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"time"

	"kai/node/console"
	"kai/node/internal/test/fleet/simnet"
)

// This file is what an autoscaling group can do and see: it starts and stops machines, calls /readyz, and notices that
// a node has exited.

const checkTimeout = 2 * time.Second

// outside attaches a host that is not one of the group's machines.
func (f *fleet) outside(number byte) *simnet.Host {
	return f.network.Attach(netip.AddrFrom4([4]byte{10, 255, 0, number}))
}

// checkHealth calls /readyz of every machine, as a load balancer does.
func (f *fleet) checkHealth() {
	transport := &http.Transport{DialContext: f.outside(1).DialContext, IdleConnTimeout: time.Minute}
	defer transport.CloseIdleConnections()
	for f.poll(2 * f.Pace) {
		var checks sync.WaitGroup
		for _, m := range f.all() {
			checks.Go(func() {
				ctx, cancel := context.WithTimeout(f.ctx, checkTimeout)
				defer cancel()
				r, err := console.Client{Addr: at(m.ip, adminPort), HTTP: &http.Client{Transport: transport}}.Ready(ctx)
				if ready := err == nil && r.Ready; m.ready.Swap(ready) != ready {
					f.log.Info("health check", "machine", m, "ready", ready, "reasons", r.Reasons)
				}
			})
		}
		checks.Wait()
	}
}

// launch adds machines whose nodes start up to stagger apart.
func (f *fleet) launch(n int, stagger time.Duration) (machines []*machine) {
	for range n {
		m := f.newMachine()
		delay := time.Second + f.random.between(0, stagger)
		f.note("launch", "machine", m, "boots_in", delay.Round(time.Millisecond))
		m.start(delay)
		machines = append(machines, m)
	}
	return machines
}

// awaitReady waits until the machines pass the health check.
func (f *fleet) awaitReady(machines ...*machine) error {
	return f.await("the machines are ready", func() string { return unready(machines) })
}

// unready describes the machines that fail the health check.
func unready(machines []*machine) string {
	var reasons []string
	for _, m := range machines {
		if !m.ready.Load() {
			reasons = append(reasons, m.name+" is not: "+m.reasons())
		}
	}
	return strings.Join(reasons, ", and ")
}

// ample is a grace period that the manual calls sufficient.
func (f *fleet) ample() time.Duration { return f.DrainTimeout + 30*time.Second }

// shutDown sends SIGTERM, and cuts the power when the node has exited or the grace period has passed.
func (m *machine) shutDown(grace time.Duration) {
	m.fleet.note("SIGTERM", "machine", m, "grace", grace)
	m.stopping.Store(true)
	m.boot.Load().sigterm()
	m.awaitExit(grace)
}

// restart starts a machine that the group has shut down.
func (m *machine) restart(delay time.Duration) {
	m.fleet.note("restart", "machine", m, "boots_in", delay.Round(time.Millisecond))
	m.stopping.Store(false)
	m.start(delay)
}

// reclaim announces the machine's end, as the cloud does for a spot instance.
func (m *machine) reclaim(in time.Duration) {
	m.fleet.note("termination notice", "machine", m, "in", in)
	m.stopping.Store(true)
	m.notice.by = time.Now().Add(in)
	close(m.notice.noticed)
	m.awaitExit(in)
	m.destroy()
}

func (m *machine) awaitExit(grace time.Duration) {
	select {
	case <-m.boot.Load().exited:
	case <-m.fleet.ctx.Done():
	case <-time.After(grace):
		m.fleet.note("SIGKILL", "machine", m)
	}
	m.powerOff()
	m.ready.Store(false)
}

func (m *machine) terminate(grace time.Duration) {
	m.shutDown(grace)
	m.destroy()
}

// lose destroys a machine without warning.
func (m *machine) lose() {
	m.fleet.note("machine lost", "machine", m)
	m.destroy()
}

// together acts on the machines up to spread apart. wait returns when all actions have ended.
func (f *fleet) together(machines []*machine, spread time.Duration, act func(*machine)) (wait func()) {
	var actions sync.WaitGroup
	for _, m := range machines {
		delay := f.random.between(0, spread)
		actions.Go(func() {
			f.sleep(delay)
			act(m)
		})
	}
	return actions.Wait
}
