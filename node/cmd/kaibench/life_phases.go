package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"syscall"
	"time"

	"kai/node/console"
)

// life takes one node of one build through a wake, a restart, a crash, two moves, a hibernation and a recovery.
type life struct {
	*resumeRun
	name      string
	value     int
	gigabytes float64
}

func (l *life) run(ctx context.Context, p resumePlan, report reporter) error {
	p.env = append([]string{"KAI_QUORUM=1:1:1"}, p.env...)
	return p.withBucket(ctx, report, int(l.gigabytes*1e9/recordBytes(l.value)), l.value, func(r *resumeRun) error {
		l.resumeRun = r
		for _, phase := range []func(context.Context) error{l.wake, l.restart, l.crash, l.moves, l.sleep, l.recover} {
			if err := phase(ctx); err != nil {
				return err
			}
		}
		if r.failed > 0 {
			return fmt.Errorf("%d requests failed", r.failed)
		}
		return nil
	})
}

// light is the load beside each phase. It goes to the first node.
func (l *life) light() Load {
	load := l.load(l.count, l.value)
	load.Conns, load.Rate, load.MustHit = 32, lightRate/2, true
	return load
}

// underLoad runs work beside the light load, and records that load's latency and errors.
func (l *life) underLoad(ctx context.Context, phase string, work func() error) error {
	gets, failed, err := l.light().beside(ctx, work)
	if err == nil {
		l.record(l.name+": "+phase+", p99 of gets, ms", gets.P99/1e3)
		l.recordErrors(l.name+": "+phase, failed, "")
	}
	return err
}

// serve keeps the light load up for a while.
func (l *life) serve(ctx context.Context) (Latency, error) {
	gets, failed, err := l.light().beside(ctx, func() error {
		time.Sleep(l.window)
		return ctx.Err()
	})
	l.failed += failed
	return gets, err
}

// start starts the first node, and waits for its first hit.
func (l *life) start(ctx context.Context) error {
	c := l.cluster
	if err := c.addNode(); err != nil {
		return err
	}
	first := l.light()
	first.Conns = 1
	return c.procs[0].await(ctx, l.moveLimit, func() bool {
		result, err := first.each(ctx, 1, 1, func(int) request { return request{} })
		return err == nil && result.Hits == 1
	})
}

func (l *life) wake(ctx context.Context) error {
	c, spent := l.cluster, l.watch(ctx)
	defer spent.stop()
	if err := l.start(ctx); err != nil {
		return err
	}
	l.record(l.name+": wake, first reply, s", time.Since(spent.began).Seconds())
	err := l.underLoad(ctx, "wake", func() error {
		return c.procs[0].await(ctx, l.moveLimit, func() bool { return c.logged("snapshot loaded") > 0 })
	})
	if err == nil {
		err = spent.record("wake", l.gigabytes)
	}
	if err != nil {
		return err
	}
	return errors.Join(c.awaitSnapshot(ctx), l.awaitRepair(ctx))
}

func (l *life) awaitRepair(ctx context.Context) error {
	return l.cluster.await(ctx, l.moveLimit, l.cluster.targets, func(ctx context.Context, target string) bool {
		passes, err := stat(ctx, []string{target}, "kai_repair_passes")
		return err == nil && passes > 0
	})
}

// stop sends SIGTERM to all nodes and waits for their exits. It returns when the cluster became resumable.
func (l *life) stop(ctx context.Context) (resumable time.Duration, err error) {
	c, began := l.cluster, time.Now()
	c.signal(syscall.SIGTERM)
	for exited := false; !exited; time.Sleep(25 * time.Millisecond) {
		if ctx.Err() != nil || time.Since(began) > l.moveLimit {
			return 0, errors.New("the nodes have not stopped")
		}
		exited = !slices.ContainsFunc(c.procs, (*process).running)
		if resumable == 0 {
			if ground, err := l.registry().Ground(ctx); err == nil && ground.Hibernated {
				resumable = time.Since(began)
			}
		}
	}
	if resumable == 0 {
		return 0, fmt.Errorf("the nodes exited without hibernating:\n%s", tail(c.procs[0].log))
	}
	return resumable, nil
}

// restart measures from a start on the node's own disk until it has repaired, and has taken a snapshot.
func (l *life) restart(ctx context.Context) error {
	c := l.cluster
	_, err := l.serve(ctx)
	if err == nil {
		_, err = l.stop(ctx)
	}
	if err = errors.Join(err, c.forgetNodes()); err != nil {
		return err
	}
	spent := l.watch(ctx)
	defer spent.stop()
	if err := l.start(ctx); err != nil {
		return err
	}
	l.record(l.name+": restart, first reply, s", time.Since(spent.began).Seconds())
	err = l.underLoad(ctx, "restart", func() error {
		if err := l.awaitRepair(ctx); err != nil {
			return err
		}
		l.record(l.name+": restart, first repair pass, s", time.Since(spent.began).Seconds())
		_, _, err := c.snapshot(ctx, "after-the-restart")
		return err
	})
	if err != nil {
		return err
	}
	return spent.record("restart", l.gigabytes)
}

// crash measures from a start after SIGKILL until the node has repaired, and its backup log has caught up.
func (l *life) crash(ctx context.Context) error {
	c := l.cluster
	if _, err := l.serve(ctx); err != nil {
		return err
	}
	c.procs[0].kill()
	if err := c.forgetNodes(); err != nil {
		return err
	}
	spent := l.watch(ctx)
	defer spent.stop()
	if err := l.start(ctx); err != nil {
		return err
	}
	l.record(l.name+": crash, first reply, s", time.Since(spent.began).Seconds())
	err := l.underLoad(ctx, "crash", func() error {
		err := c.procs[0].await(ctx, l.moveLimit, func() bool {
			age, err := stat(ctx, c.targets, "kai_backup_recovery_point_age_seconds")
			return err == nil && age > 0 && age < time.Since(spent.began).Seconds()
		})
		if err != nil {
			return err
		}
		l.record(l.name+": crash, log caught up, s", time.Since(spent.began).Seconds())
		return l.awaitRepair(ctx)
	})
	if err != nil {
		return err
	}
	return spent.record("crash", l.gigabytes)
}

// moves has a second node take half of the data, and give it back.
func (l *life) moves(ctx context.Context) error {
	c := l.cluster
	calm, err := l.serve(ctx)
	if err != nil {
		return err
	}
	l.record(l.name+": before the join, p99 of gets, ms", calm.P99/1e3)
	admin, err := l.adminClient()
	if err != nil {
		return err
	}
	joiner := c.ports[nodePorts+3]
	second := func(ring console.Ring) (n console.RingNode) {
		if i := slices.IndexFunc(ring.Nodes, func(n console.RingNode) bool { return n.AdminAddr == joiner }); i >= 0 {
			n = ring.Nodes[i]
		}
		return n
	}
	join := move{size: l.name, kind: "join", begin: c.addNode, progress: func(ring console.Ring) (int, bool) {
		n := second(ring)
		return n.Partitions, n.Partitions > 0 && n.In == 0 && n.Share > 0.9
	}}
	drain := move{size: l.name, kind: "drain", progress: func(ring console.Ring) (int, bool) {
		n := second(ring)
		return -n.Partitions, n.Partitions == 0
	}}
	drain.begin = func() error {
		leaving := admin
		leaving.Addr = joiner
		_, err := leaving.SetDrain(ctx, "", true, false)
		return err
	}
	for _, m := range []move{join, drain} {
		if err := l.move(ctx, admin, m); err != nil {
			return err
		}
	}
	return nil
}

// move counts the work until the sender has dropped what has moved, but only the time until it has arrived.
func (l *life) move(ctx context.Context, admin console.Client, m move) error {
	spent := l.watch(ctx)
	defer spent.stop()
	var seen moved
	err := l.underLoad(ctx, m.kind, func() (err error) {
		if seen, err = l.watchMove(ctx, admin, m); err == nil && !seen.done {
			err = fmt.Errorf("the %s has not ended within -limit", m.kind)
		}
		return err
	})
	if err != nil {
		return err
	}
	spent.ended = time.Now()
	err = l.cluster.procs[0].await(ctx, l.moveLimit, func() bool {
		held, err := stat(ctx, l.cluster.targets, "curr_items")
		return err == nil && held <= 1.005*float64(l.count)
	})
	if err != nil {
		return err
	}
	l.cluster.settle(ctx)
	return spent.record(m.kind, seen.share*l.gigabytes)
}

func (l *life) sleep(ctx context.Context) error {
	if _, err := l.serve(ctx); err != nil {
		return err
	}
	spent := l.watch(ctx)
	defer spent.stop()
	resumable, err := l.stop(ctx)
	if err != nil {
		return err
	}
	l.record(l.name+": hibernation, until resumable, s", resumable.Seconds())
	return errors.Join(spent.record("hibernation", l.gigabytes), l.cluster.forgetNodes())
}

// recover loses the node and its disk under load. It measures from kai backup seal --lost to the first reply.
func (l *life) recover(ctx context.Context) error {
	c := l.cluster
	err := l.start(ctx)
	if err == nil {
		_, err = l.serve(ctx)
	}
	if err = errors.Join(err, c.destroyNodes()); err != nil {
		return err
	}
	spent := l.watch(ctx)
	defer spent.stop()
	seal := exec.CommandContext(ctx, c.binary, "backup", "seal", "--lost", "--confirm", resumeName, "--wait", "0s")
	seal.Env = append(baseEnv(), c.settings()...)
	if out, err := seal.CombinedOutput(); err != nil {
		return fmt.Errorf("kai backup seal --lost: %w: %s", err, out)
	}
	spent.commands = seal.ProcessState.UserTime() + seal.ProcessState.SystemTime()
	if err := l.start(ctx); err != nil {
		return err
	}
	l.record(l.name+": recovery, first reply, s", time.Since(spent.began).Seconds())
	return spent.record("recovery", l.gigabytes)
}
