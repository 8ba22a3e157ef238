package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"kai/backup"
)

// withLostPartitions starts a generation that lacks some partitions. undo puts their pack back.
func withLostPartitions(w *damageWorld, spares int) (g *generation, lost []int, undo func(), err error) {
	m, pack, err := loseTail(w)
	if err != nil {
		return nil, nil, nil, err
	}
	undo = w.damage(pack...)
	w.spares = spares
	w.unlogged.Store(false)
	g = w.start(m.Snapshot, 8)
	w.spares = 0
	lost, err = g.partlyUnavailable()
	return g, lost, undo, err
}

// replacedWhileUnavailable replaces every node of a generation that lacks partitions, whose pack then returns.
func replacedWhileUnavailable(hibernate bool) func(*damageWorld) error {
	return func(w *damageWorld) error {
		g, lost, undo, err := withLostPartitions(w, 3)
		if err == nil {
			err = g.replaceAll()
		}
		if err != nil {
			return err
		}
		g.change(40, lost...)
		g.crash(4)
		g.Cluster.start(4)
		time.Sleep(time.Second)
		if _, err := g.partlyUnavailable(); err != nil {
			return err
		}
		if hibernate {
			m, err := g.hibernate()
			if err != nil {
				return err
			}
			g = w.start(m.Snapshot, 8)
		}
		undo()
		time.Sleep(3 * time.Second)
		return g.whole()
	}
}

// replacedWithStaleHint replaces every node while the movers wrongly take all partitions for unavailable.
func replacedWithStaleHint(w *damageWorld) error {
	g := w.start("", 8)
	g.change(50)
	m, err := g.hibernate()
	if err != nil {
		return err
	}
	w.spares, w.staleHint = 3, true
	g = w.start(m.Snapshot, 8)
	g.change(50)
	return errors.Join(g.replaceAll(), g.whole())
}

// movedWithStaleHint is replacedWithStaleHint in which only the moves can bring the records to the new nodes. Nothing
// repairs replicas, the snapshot has none of the keys, and no node still withholds a partition when the next one joins.
func movedWithStaleHint(w *damageWorld) error {
	m, err := w.start("", 8).hibernate()
	if err != nil {
		return err
	}
	w.spares, w.staleHint, w.noRepair, w.handsOver = 3, true, true, true
	g := w.start(m.Snapshot, 8)
	g.change(50)
	for i := range 3 {
		if err := g.replace(i); err != nil {
			return err
		}
		serves := func() bool {
			withheld, _ := g.nodes[3+i].current().Quarantine.Counts()
			return withheld == 0
		}
		if err := awaitStep("the new node withholds no partition", serves); err != nil {
			return err
		}
	}
	return g.whole()
}

var unavailableMoves = tales{
	"new members load it":   {inWorld(nil, replacedWhileUnavailable(false)), "load.MoveWithheld", lastWriteLost},
	"new members hibernate": {play: inWorld(nil, replacedWhileUnavailable(true))},
	"stale hint":            {play: inWorld(nil, replacedWithStaleHint)},
}

var staleHints = tales{
	"without repair": {inWorld(nil, movedWithStaleHint), "load.JoinUnloaded", `is "" instead of "value`},
}

func TestUnavailablePartitionMoves(t *testing.T)       { unavailableMoves.check(t, checkCostly) }
func TestUnavailablePartitionMoveMutants(t *testing.T) { unavailableMoves.catch(t) }

func TestStaleHint(t *testing.T)       { staleHints.check(t, checkCostly) }
func TestStaleHintMutant(t *testing.T) { staleHints.catchForced(t) }

// TestClusterLostWithUnavailablePartition continues such a cluster with kai backup seal --lost. The seed chooses
// whether it had a snapshot of its own.
func TestClusterLostWithUnavailablePartition(t *testing.T) {
	for name, served := range map[string]bool{"still unavailable": false, "served since the snapshot": true} {
		check(t, name, inWorld(nil, func(w *damageWorld) error {
			g, lost, undo, err := withLostPartitions(w, 0)
			if err != nil {
				return err
			}
			if w.seed%2 == 0 {
				g.snapshot()
			}
			if served {
				undo()
				time.Sleep(3 * time.Second)
				lost = nil
			}
			g.change(60, lost...)
			snapshot, err := g.lose()
			if err != nil {
				return err
			}
			g = w.start(snapshot, 8)
			if unavailable, err := g.check(); err != nil || !slices.Equal(unavailable, lost) {
				return errors.Join(err, fmt.Errorf("partitions %v are unavailable; want %v", unavailable, lost))
			}
			undo()
			time.Sleep(3 * time.Second)
			return g.whole()
		}))
	}
}

// TestPruneKeepsWhatUnavailablePartitionsNeed prunes by hand, which the nodes cannot postpone.
func TestPruneKeepsWhatUnavailablePartitionsNeed(t *testing.T) {
	checkCostly(t, "keep one", inWorld(nil, func(w *damageWorld) error {
		ctx := context.Background()
		g, _, _, err := withLostPartitions(w, 0)
		if err != nil {
			return err
		}
		origin := w.manifest(g.founding.Snapshot)
		_, err = backup.Seal(ctx, w.bucket, g.founding.Name, backup.Sealed{
			Generation: 1, Cluster: origin.Cluster, Snapshot: origin.Snapshot, Hibernated: true,
		})
		must(err)
		var upload backup.LogBuilder
		_, err = upload.Put(ctx, w.bucket, backup.SalvageLog(origin.Snapshot), "disk", time.Now(),
			backup.LogHeader{Partitions: 8})
		must(err)
		g.snapshot()
		g.snapshot()
		done, err := backup.Prune(ctx, w.bucket,
			backup.PruneOptions{Keep: 1, Grace: time.Hour, Dependent: backup.LogPruner{}})
		must(err)
		if slices.Contains(done.Snapshots, origin.Parent) || slices.Contains(done.Snapshots, origin.Snapshot) {
			return fmt.Errorf("the prune has removed %v, with the last copies of a partition", done.Snapshots)
		}
		for _, log := range []string{origin.Cluster, backup.SalvageLog(origin.Snapshot)} {
			if objects, err := backup.ListLog(ctx, w.bucket, log, time.Time{}); err != nil || len(objects) == 0 {
				return errors.Join(err, fmt.Errorf("the prune has removed the log %s", log))
			}
		}
		return nil
	}))
}
