package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"

	"kai/node/internal/test/cgroup"
)

// sessionsRun is one cluster, its load and its results.
type sessionsRun struct {
	sessionsResult
	plan    *sessionsPlan
	note    io.Writer
	region  region
	cluster *system
	load    sessionLoad
	empty   volumeCounts // before the cluster started
}

func (p *sessionsPlan) newRun(c sessionsCase, note io.Writer) *sessionsRun {
	r := &sessionsRun{plan: p, note: note, load: sessionLoad{ttl: c.ttl, active: c.active}}
	r.sessionsCase, r.rows = c, map[sessionsRow]*sessionsWindow{}
	r.cluster = &system{name: c.system, zonePort: firstPort, env: []string{
		fmt.Sprint("KAI_MEMORY_LIMIT=", c.memory), fmt.Sprint("KAI_PARTITIONS=", partitionsFor(c.memory)),
		fmt.Sprint("KAI_BACKUP_INTERVAL=", snapshotInterval), fmt.Sprint("KAI_PURGE_AFTER=", purgeAfter),
	}}
	return r
}

// partitionsFor gives each partition the share of the write buffer that it has in the modules' nodes.
func partitionsFor(memory uint64) int {
	switch {
	case memory < 512<<20:
		return 128
	case memory < 1<<30:
		return 512
	}
	return 1024
}

func (r *sessionsRun) progress(format string, args ...any) {
	_, _ = fmt.Fprintf(r.note, "%v: %s\n", r.sessionsCase, fmt.Sprintf(format, args...))
}

// inRegion starts the cluster on new volumes, measures it, and removes everything.
func (r *sessionsRun) inRegion(ctx context.Context, measure func(context.Context) error) error {
	r.progress("starting")
	err := r.start(ctx)
	if err == nil {
		err = measure(ctx)
		err = cmp.Or(r.cluster.alive(), err) // a server that has ended explains its clients' errors
	}
	if first := r.load.firstFailure.Load(); first != nil {
		r.progress("%d requests failed, the first with: %v", r.load.failed.Load(), *first)
	}
	r.load.close()
	r.cluster.close()
	if ctx.Err() != nil {
		err = context.Cause(ctx) // any other error follows from it
	}
	if err != nil {
		err = fmt.Errorf("%v: %w", r.sessionsCase, err)
	}
	return errors.Join(err, r.region.close())
}

func (r *sessionsRun) start(ctx context.Context) (err error) {
	create := r.region.create
	if r.plan.loopback {
		create = r.region.createOnLoopback
	}
	if err := create(r.plan.dir); err != nil {
		return err
	}
	s := r.cluster
	s.zones = r.region.zones
	if r.empty, err = r.sampleVolumes(); err != nil {
		return err
	}
	if err := s.launch(ctx, r.plan.program(s.name), r.region.dir); err != nil {
		return err
	}
	if !isRival(s.name) {
		if err := cmp.Or(r.confine(), s.awaitSnapshot(ctx)); err != nil {
			return err
		}
	}
	return r.load.dial(ctx, s.targets, dialectOf(s.name), r.plan.conns)
}

// createOnLoopback is create with the volumes alone: each zone is a loopback address in this process's namespace.
func (r *region) createOnLoopback(parent string) (err error) {
	if parent, err = filepath.Abs(parent); err != nil {
		return err
	}
	if r.dir, err = os.MkdirTemp(parent, "kaibench-zones-"); err != nil {
		return err
	}
	r.undo = append(r.undo, func() error { return os.RemoveAll(r.dir) })
	network := fmt.Sprintf("127.%d.%d.", 1+rand.IntN(254), rand.IntN(256))
	for n := range zoneCount {
		z := zone{namespace: "/proc/self/ns/net", ip: fmt.Sprint(network, n+2)}
		if err := r.addVolume(&z, fmt.Sprint("volume-", n)); err != nil {
			return err
		}
		r.zones = append(r.zones, z)
	}
	return nil
}

// confine limits the memory of each node, and with that its page cache.
func (r *sessionsRun) confine() error {
	for n, p := range r.cluster.procs {
		group := r.region.zones[n].throttle
		limit := filepath.Join(string(group), "memory.max")
		if _, err := os.Stat(limit); err == nil { // cgroup v2 has one hierarchy
			if err := os.WriteFile(limit, fmt.Append(nil, r.memory), 0); err != nil {
				return err
			}
			continue
		}
		group, err := cgroup.LimitMemory(filepath.Base(r.region.dir)+"-"+p.name, r.memory)
		if err != nil {
			return fmt.Errorf("cannot limit a node's memory: %w", err)
		}
		r.region.undo = append(r.region.undo, group.Remove)
		if err := group.Add(p.cmd.Process.Pid); err != nil {
			return err
		}
	}
	return nil
}
