package main

import (
	"context"
	"errors"
	"sync"
	"time"
)

// consumed is what one process has used.
type consumed struct {
	cpu           time.Duration
	read, written int64
}

// phaseUsage adds up what the nodes use during a phase. It samples them, because a process that has exited has no
// counters.
type phaseUsage struct {
	life         *life
	ctx          context.Context
	began, ended time.Time
	commands     time.Duration // CPU time besides that of the nodes
	downloaded   float64       // by the start
	err          error

	first, last map[*process]consumed
	stop        func()
}

func (l *life) watch(ctx context.Context) *phaseUsage {
	u := &phaseUsage{life: l, ctx: ctx, began: time.Now()}
	u.first, u.last = map[*process]consumed{}, map[*process]consumed{}
	_, u.downloaded, u.err = l.traffic(ctx)
	u.sample(u.first)
	done := make(chan struct{})
	var sampler sync.WaitGroup
	sampler.Go(func() {
		for {
			select {
			case <-done:
				u.sample(u.last)
				return
			case <-time.After(50 * time.Millisecond):
				u.sample(u.last)
			}
		}
	})
	u.stop = sync.OnceFunc(func() {
		close(done)
		sampler.Wait()
	})
	return u
}

func (u *phaseUsage) sample(into map[*process]consumed) {
	for _, p := range *u.life.cluster.watched.Load() {
		now := consumed{p.cpu(), p.procField("io", "read_bytes:"), p.procField("io", "write_bytes:")}
		if before := into[p]; p.running() {
			into[p] = consumed{max(now.cpu, before.cpu), max(now.read, before.read), max(now.written, before.written)}
		}
	}
}

// record ends the phase, and records its costs for each of so many gigabytes.
func (u *phaseUsage) record(phase string, gigabytes float64) error {
	if u.ended.IsZero() {
		u.ended = time.Now()
	}
	u.stop()
	_, downloaded, err := u.life.traffic(u.ctx)
	if err != nil || u.err != nil {
		return errors.Join(u.err, err)
	}
	all := consumed{cpu: u.commands}
	for p, last := range u.last {
		first := u.first[p]
		all = consumed{all.cpu + last.cpu - first.cpu, all.read + last.read - first.read,
			all.written + last.written - first.written}
	}
	note := func(unit string, total float64) { u.life.record(u.life.name+": "+phase+", "+unit, total/gigabytes) }
	note("s/GB", u.ended.Sub(u.began).Seconds())
	note("CPU s/GB", all.cpu.Seconds())
	note("GB read from the disk/GB", float64(all.read)/1e9)
	note("GB written/GB", float64(all.written)/1e9)
	note("GB downloaded/GB", (downloaded-u.downloaded)/1e9)
	return nil
}
