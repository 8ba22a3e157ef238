package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/lifecycle/drain"
)

// holdLoads blocks the load of some nodes until release is called.
func holdLoads(nodes ...int) (before stepFunc, release func()) {
	var released atomic.Bool
	return func(ctx context.Context, _ *candidate, node int, step string) {
		for step == "load" && slices.Contains(nodes, node) && !released.Load() &&
			beat.Sleep(ctx, 10*time.Millisecond) {
		}
	}, func() { released.Store(true) }
}

// stoppedDuringTheLoad stops some nodes of three while the slow ones load. Like a crash, that must leave the
// hibernation as it is.
func (w *resumeWorld) stoppedDuringTheLoad(slow, stopped []int) error {
	before, release := holdLoads(slow...)
	c := w.propose(3, func(ctx context.Context, c *candidate, node int, step string) {
		for step == "load" && node == 2 && beat.Sleep(ctx, time.Second) { // it never finishes
		}
		before(ctx, c, node, step)
	})
	time.Sleep(2 * time.Second)
	for _, i := range stopped {
		c.founders[i].stop()
	}
	time.Sleep(200 * time.Millisecond)
	release()
	runs := func(i int) bool { return c.founders[i].alive() }
	err := await("the stopped nodes exit", func() bool {
		return w.recorded("RESUMED") || !slices.ContainsFunc(stopped, runs)
	})
	if w.recorded("RESUMED") {
		return errors.New("nodes that are stopping have ended the hibernation")
	} else if err != nil {
		return err
	}
	return w.resumedBy(w.propose(3, nil))
}

// stoppedWhileCountedOn stops a node while its peer registers the cluster. It must stay for the next hibernation.
func (w *resumeWorld) stoppedWhileCountedOn() error {
	var claims atomic.Bool
	c := w.propose(3, func(ctx context.Context, c *candidate, node int, step string) {
		switch {
		case step == "load" && node == 2:
			<-ctx.Done()
		case step == "load" && node == 0:
			c.founders[0].slowGossip.Store(true)
		case step == "before FOUNDED" && !claims.Swap(true):
			c.founders[0].stop()
			beat.Sleep(ctx, resumePatience/3)
		}
	})
	return w.resumedBy(c)
}

// disksFail has the disks of two nodes hang or fail during the load. Their processes stay alive in gossip.
func (w *resumeWorld) disksFail(hang bool) error {
	before, _ := holdLoads(1, 2)
	c := w.propose(3, before)
	for _, f := range c.founders[1:] {
		f.hung.Store(hang)
		f.draining.Store(!hang)
	}
	if err := await("the sound node gives up", c.founders[0].dead); err != nil {
		return err
	}
	return w.resumedBy(w.propose(3, nil))
}

func troubledResumes() tales {
	const ended, stuck = "nodes that are stopping have ended the hibernation", "timed out: the sound node gives up"
	stopped := func(slow, stopped []int) story {
		return afterHibernation(0, func(w *resumeWorld) error { return w.stoppedDuringTheLoad(slow, stopped) })
	}
	disks := func(hang bool) story {
		return afterHibernation(0, func(w *resumeWorld) error { return w.disksFail(hang) })
	}
	return tales{
		"all stop while loading": {stopped([]int{0, 1}, []int{0, 1, 2}), "resume.Withdraw", ended},
		"the loaded node stops":  {stopped([]int{1}, []int{0}), "resume.Withdraw", ended},
		"the loading node stops": {stopped([]int{1}, []int{1}), "resume.Withdraw", ended},
		"a stop during the claim": {
			afterHibernation(0, (*resumeWorld).stoppedWhileCountedOn),
			"resume.Outwait", "timed out: empty nodes resume",
		},
		"disks hang in the load": {disks(true), "resume.Able", stuck},
		"disks fail in the load": {disks(false), "resume.Able", stuck},
	}
}

func TestResumeWithNodesThatCannotServe(t *testing.T) { troubledResumes().check(t, checkCostly) }
func TestTroubledResumeMutants(t *testing.T)          { troubledResumes().catch(t) }

// hidePacks deletes all packs, and returns a function that puts them back.
func (w *sleepyWorld) hidePacks() (undo func()) {
	packs := map[string][]byte{}
	for all := w.shared.List(nil); ; {
		o, err := all.Next(w.ctx)
		if err != nil {
			break
		}
		if strings.HasPrefix(o.Key, "packs/") {
			packs[o.Key], err = w.shared.ReadAll(w.ctx, o.Key)
			must(err)
		}
	}
	w.deletePacks()
	return func() {
		for key, content := range packs {
			must(w.shared.WriteAll(w.ctx, key, content, nil))
		}
	}
}

// loneBesideDamage starts one old node on a snapshot whose packs are missing for a while.
func loneBesideDamage(then func(*resumeWorld) error) story {
	return afterHibernation(0, func(w *resumeWorld) error {
		undo := w.hidePacks()
		w.restart(0)
		time.Sleep(20 * time.Second)
		undo()
		return then(w)
	})
}

var loneOldNodes = tales{
	"empty nodes resume": {
		loneBesideDamage(func(w *resumeWorld) error { return w.resumedBy(w.propose(3, nil)) }),
		"drain.LeaveDamage", "empty nodes cannot resume without an operator",
	},
	"it resumes once the packs are back": {play: loneBesideDamage(func(w *resumeWorld) error {
		return await("the old node takes over", func() bool { return w.ground().TakenOver })
	})},
}

func TestLoneOldNodeLeavesDamageToOthers(t *testing.T) { loneOldNodes.check(t, checkCostly) }
func TestLoneOldNodeMutants(t *testing.T)              { loneOldNodes.catch(t) }

// TestLoneOldNodeResumesBesideUnavailablePartitions hibernates a cluster that could not load some partitions.
func TestLoneOldNodeResumesBesideUnavailablePartitions(t *testing.T) {
	checkCostly(t, "real", inWorld(nil, func(w *damageWorld) error {
		m, pack, err := loseTail(w)
		if err != nil {
			return err
		}
		w.damage(pack...)
		g := w.start(m.Snapshot, 8)
		if m, err = g.hibernate(); err != nil {
			return err
		}
		if !slices.ContainsFunc(m.Entries, func(e backup.Entry) bool { return e.Unavailable != "" }) {
			return errors.New("the hibernation has no unavailable partition")
		}
		adjust(&g.Config, func(_ *incarnation, o *drain.Options) { o.ReplaceAfter = 2 * time.Second })
		g.Cluster.start(0)
		time.Sleep(10 * time.Second)
		sealed, err := backup.SealOf(context.Background(), w.bucket, g.founding.Name, g.founding.Generation)
		if err != nil || sealed == nil || sealed.Snapshot != m.Snapshot {
			return fmt.Errorf("the old node has not taken over: %+v, %v", sealed, err)
		}
		return nil
	}))
}
