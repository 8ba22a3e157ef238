package sim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/record"
)

// inWorld adapts a scenario to check. prepare may be nil.
func inWorld(prepare func(*damageWorld), scenario func(*damageWorld) error) func(uint64) error {
	return func(seed uint64) error {
		w := newDamageWorld(seed)
		defer w.close()
		if prepare != nil {
			prepare(w)
		}
		return scenario(w)
	}
}

// hibernateOverDamage has no log and no older snapshot, so only the live data can replace the damaged packs.
func hibernateOverDamage(w *damageWorld) error {
	w.unlogged.Store(true)
	g := w.start("", 8)
	g.change(200)
	w.damage(dataPacks(g.snapshot(), nil)...)
	m, err := g.hibernate()
	if err != nil {
		return err
	}
	faults, err := backup.Verify(context.Background(), w.bucket, m, true, nil)
	if w.packDelay == 0 && (err != nil || len(faults) > 0) {
		return fmt.Errorf("the recorded snapshot is damaged: %v, %w", faults, err)
	}
	return w.start(m.Snapshot, 8).whole()
}

func TestHibernationRepairsDamagedPacks(t *testing.T) {
	checkCostly(t, "before the record", inWorld(nil, hibernateOverDamage))
	checkCostly(t, "after the record",
		inWorld(func(w *damageWorld) { w.packDelay = 600 * time.Millisecond }, hibernateOverDamage))
}

func TestReadBackMutants(t *testing.T) {
	catch(t, "a hibernation reads nothing back", "the recorded snapshot is damaged",
		inWorld(nil, hibernateOverDamage), "drain.ReadBack")
}

// TestHibernationWithoutOneNode expects no error from a node that is stuck while the others hibernate the cluster.
func TestHibernationWithoutOneNode(t *testing.T) {
	checkCostly(t, "hung upload", inWorld(nil, func(w *damageWorld) error {
		g := w.start("", 8)
		g.change(20)
		w.hangs = true
		w.unlogged.Store(true)
		_, err := g.hibernate()
		return err
	}))
}

// sameReplicas returns an error unless all nodes hold the same clients' records.
func (g *generation) sameReplicas() error {
	var first map[string]string
	for _, n := range g.nodes {
		records := map[string]string{}
		for p := range ring.Partition(g.Partitions) {
			must(n.current().volume.Scan(p, nil, func(key, enc []byte) error {
				if !record.Internal(key) {
					records[string(key)] = string(enc)
				}
				return nil
			}))
		}
		if first == nil {
			first = records
		} else if !maps.Equal(first, records) {
			return fmt.Errorf("node %d has loaded other records than node 0", n.index)
		}
	}
	return nil
}

func TestResumeRebuildsDamagedPartitions(t *testing.T) {
	// history returns a hibernation's snapshot and its parent. The log lacks the last writes.
	history := func(g *generation, flush bool) (m, parent *backup.Manifest, err error) {
		g.change(150)
		if flush {
			g.flush()
		}
		g.change(150)
		time.Sleep(4 * time.Second) // tombstones are purged
		g.change(30)
		parent = g.snapshot()
		g.w.unlogged.Store(true)
		g.change(10)
		m, err = g.hibernate()
		return m, parent, err
	}
	// The first node still reads the original.
	resume := func(w *damageWorld, m *backup.Manifest, partitions int, packs []backup.PackID) error {
		w.beforeLoad = func(node int) {
			if node == 1 {
				w.damage(packs...)
			}
		}
		g := w.start(m.Snapshot, partitions)
		return errors.Join(g.sameReplicas(), g.whole())
	}
	for name, flush := range map[string]bool{"records": false, "records after a flush": true} {
		check(t, name, inWorld(nil, func(w *damageWorld) error {
			g := w.start("", 8)
			g.change(100)
			older := g.snapshot()
			m, parent, err := history(g, flush)
			if err != nil {
				return err
			}
			return resume(w, m, 4<<(w.seed%3), dataPacks(parent, older))
		}))
	}
	checkCostly(t, "tables", inWorld(nil, func(w *damageWorld) error {
		g := w.start("", 8)
		g.change(100)
		g.snapshot()
		g.change(100)
		time.Sleep(4 * time.Second)
		m, err := g.hibernate()
		if err != nil {
			return err
		}
		return resume(w, m, 8, []backup.PackID{m.Entries[0].Table.Pack})
	}))
	checkCostly(t, "first snapshot after a resume", inWorld(nil, func(w *damageWorld) error {
		g := w.start("", 4)
		g.change(150)
		m, err := g.hibernate()
		if err != nil {
			return err
		}
		m, parent, err := history(w.start(m.Snapshot, 8), false)
		if err != nil {
			return err
		}
		return resume(w, m, 8, dataPacks(parent, nil))
	}))
}

// loseTail hibernates a cluster whose last two writes, a set and a delete, are only in the returned packs.
func loseTail(w *damageWorld) (m *backup.Manifest, pack []backup.PackID, err error) {
	g, parent := withUnloggedWrites(w)
	if m, err = g.hibernate(); err != nil {
		return nil, nil, err
	}
	return m, dataPacks(m, parent), nil
}

// withUnloggedWrites starts a cluster whose last two writes are neither in its snapshot nor in its log.
func withUnloggedWrites(w *damageWorld) (g *generation, parent *backup.Manifest) {
	g = w.start("", 8)
	g.change(300)
	time.Sleep(4 * time.Second)
	parent = g.snapshot()
	w.unlogged.Store(true)
	time.Sleep(time.Second) // for the last round of the log
	live := slices.DeleteFunc(slices.Sorted(maps.Keys(w.values)), func(key string) bool { return w.values[key] == "" })
	g.do(record.Op{Kind: record.Set, Key: []byte(live[0]), Value: []byte("last")}, 100)
	g.do(record.Op{Kind: record.Delete, Key: []byte(live[1])}, 100)
	w.values[live[0]], w.values[live[1]] = "last", ""
	return g, parent
}

// The closing round uploads the last writes, so the final snapshot's packs are not their only copy.
func TestClosingRoundReplacesADamagedPack(t *testing.T) {
	checkCostly(t, "stalled log", inWorld(nil, func(w *damageWorld) error {
		g, parent := withUnloggedWrites(w)
		m, err := g.stopAll()
		if err != nil {
			return err
		}
		w.damage(dataPacks(m, parent)...)
		return w.start(m.Snapshot, 8).whole()
	}))
}

// partlyUnavailable expects one or two partitions not to answer, and all others to be right.
func (g *generation) partlyUnavailable() ([]int, error) {
	unavailable, err := g.check()
	if err == nil && (len(unavailable) == 0 || len(unavailable) > 2) {
		err = fmt.Errorf("partitions %v are unavailable; want those of the last two writes", unavailable)
	}
	return unavailable, err
}

// lastWriteLost is the symptom of a partition that is served without the pack of loseTail.
const lastWriteLost = `is "" instead of "last"`

// losePartition expects a partition to stay unavailable across restarts and a further hibernation, and to return whole
// with its pack.
func losePartition(w *damageWorld) error {
	m, pack, err := loseTail(w)
	if err != nil {
		return err
	}
	undo := w.damage(pack...)
	g := w.start(m.Snapshot, 8)
	lost, err := g.partlyUnavailable()
	if err != nil {
		return err
	}
	g.change(50, lost...)
	for i := range g.nodes {
		g.crash(i)
		g.Cluster.start(i)
	}
	time.Sleep(time.Second)
	if _, err = g.partlyUnavailable(); err != nil {
		return err
	}
	if m, err = g.hibernate(); err != nil {
		return err
	}
	g = w.start(m.Snapshot, 8)
	if _, err = g.partlyUnavailable(); err != nil {
		return err
	}
	undo()
	time.Sleep(3 * time.Second)
	return errors.Join(g.whole(), g.sameReplicas())
}

func TestLostPartitionMutants(t *testing.T) {
	lose := inWorld(nil, losePartition)
	catch(t, "unproven", `instead of "last"`, lose, "load.Prove")
	catch(t, "served", lastWriteLost, lose, "load.Withhold")
	catch(t, "forgotten", lastWriteLost, lose, "load.StayWithheld")
	catch(t, "stored as empty", lastWriteLost, lose, "archive.MarkUnavailable")
	catch(t, "one node has it", lastWriteLost, inWorld(nil, damageAfter(1)), "load.WholeQuorum")
}

func TestLostPartitionIsUnavailable(t *testing.T) {
	checkCostly(t, "real", inWorld(nil, losePartition))

	checkCostly(t, "salvaged", inWorld(nil, func(w *damageWorld) error {
		m, pack, err := loseTail(w)
		if err != nil {
			return err
		}
		w.damage(pack...)
		g := w.start(m.Snapshot, 8)
		lost, err := g.partlyUnavailable()
		if err != nil {
			return err
		}
		must(backup.RequestSalvage(context.Background(), w.bucket, m.Snapshot, lost))
		time.Sleep(3 * time.Second)
		wrong := 0
		for key, want := range w.values {
			if value, ok := g.do(record.Op{Kind: record.Get, Key: []byte(key)}, 20); !ok {
				return fmt.Errorf("%s is still unavailable", key)
			} else if value != want {
				wrong++
			}
		}
		if wrong > 2 {
			return fmt.Errorf("%d keys are wrong, but only two writes were lost", wrong)
		}
		return g.sameReplicas()
	}))

	checkCostly(t, "flushed meanwhile", inWorld(nil, func(w *damageWorld) error {
		m, pack, err := loseTail(w)
		if err != nil {
			return err
		}
		undo := w.damage(pack...)
		g := w.start(m.Snapshot, 8)
		g.flush()
		if m, err = g.hibernate(); err != nil {
			return err
		}
		undo()
		return w.start(m.Snapshot, 8).whole()
	}))
}

// damageAfter has a pack damaged once so many nodes have read it.
func damageAfter(whole int) func(*damageWorld) error {
	return func(w *damageWorld) error {
		m, pack, err := loseTail(w)
		if err != nil {
			return err
		}
		w.noRepair = true
		w.beforeLoad = func(node int) {
			if node == whole {
				w.damage(pack...)
			}
		}
		g := w.start(m.Snapshot, 8)
		last := g.nodes[2].current().Quarantine
		for since := time.Now(); last.Problem() != "" && time.Since(since) < 10*time.Second; {
			time.Sleep(time.Millisecond)
		}
		if g.crash(0); whole == 2 {
			return g.whole()
		}
		_, err = g.check()
		return err
	}
}

func TestDamageDuringTheLoad(t *testing.T) {
	checkCostly(t, "a quorum has the partition", inWorld(nil, damageAfter(2)))
	checkCostly(t, "one node has it", inWorld(nil, damageAfter(1)))
}
