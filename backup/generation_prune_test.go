package backup

import (
	"fmt"
	"path"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// cycle runs the current generation for a day, hibernates it, and has empty nodes start the next one.
func (l *lineage) cycle(o PruneOptions) {
	ctx, name := l.t.Context(), fmt.Sprint("final", l.g.Number)
	l.hour(name)
	l.prune(o)
	check(l.t, l.g.Hibernate(ctx, l.b, 1, name))
	time.Sleep(23 * time.Hour)
	check(l.t, l.g.TakeOver(ctx, l.b, 1))
	_, err := Seal(ctx, l.b, l.g.Name, Sealed{
		Generation: l.g.Number, Cluster: l.g.Cluster, Snapshot: name, Hibernated: true,
	})
	check(l.t, err)
	l.found()
}

// objectsOf returns the base names of a generation's objects.
func (l *lineage) objectsOf(generation uint32) string {
	var all []string
	for _, key := range names(l.t, l.b, generationKey(l.g.Name, generation, "")) {
		all = append(all, path.Base(key))
	}
	return fmt.Sprint(all)
}

func TestCostOfAPruneDoesNotGrowWithGenerations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, l := newMeteredLineage(t)
		o := PruneOptions{Keep: 2}
		after := func(cycles int) (u usage, objects int) {
			for range cycles {
				l.cycle(o)
			}
			l.prune(o)
			m.take()
			l.prune(o)
			return m.take(), len(names(t, l.b, clustersDir))
		}
		early, few := after(15)
		late, many := after(30)
		if many-few != 30 {
			t.Errorf("30 cycles left %d objects, want only their seals", many-few)
		}
		if late.reads[clustersDir] != early.reads[clustersDir] || late.lists[clustersDir] > 2 {
			t.Errorf("%d reads and %d lists of %s after 45 cycles, and %d reads after 15",
				late.reads[clustersDir], late.lists[clustersDir], clustersDir, early.reads[clustersDir])
		}
	})
}

func TestPrunedGenerationStaysEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, l := t.Context(), newLineage(t)
		for range 12 {
			l.cycle(PruneOptions{Keep: 1})
		}
		for generation, want := range map[uint32]string{
			1:  "[FOUNDED SEALED]", // it needs no snapshot, so it could be bootstrapped again
			2:  "[SEALED]",
			10: "[FOUNDED SEALED ENTERED RESUMED]",
		} {
			if got := l.objectsOf(generation); got != want {
				t.Errorf("generation %d has %s, want %s", generation, got, want)
			}
		}
		if s, err := SealOf(ctx, l.b, "kai", 2); err != nil || s == nil || s.Cluster != "c2" {
			t.Errorf("an old node finds the seal %+v: %v", s, err)
		}
		if f, s, err := Generations(ctx, l.b, "kai"); err != nil || f.Generation != 13 || s != nil {
			t.Errorf("an empty node finds %+v, %+v: %v", f, s, err)
		}
	})
}

func TestPruneKeepsRegistrationsThatSnapshotsNeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, o := newLineage(t), PruneOptions{Keep: 1}
		l.cycle(o)
		l.cycle(o)
		_, err := Seal(t.Context(), l.b, "kai", Sealed{Generation: 3, Cluster: "c3", Snapshot: "final2", Lost: true})
		check(t, err)
		l.found()
		for range 15 {
			l.cycle(o)
		}
		done := l.prune(o)
		if !slices.ContainsFunc(done.Retained, func(r Retained) bool { return r.Snapshot == "final2" }) {
			t.Errorf("the last snapshot before a loss is not among %+v", done.Retained)
		}
		for generation, want := range map[uint32]string{
			2: "[FOUNDED SEALED ENTERED RESUMED]", 3: "[FOUNDED SEALED]", 4: "[FOUNDED SEALED]", 5: "[SEALED]",
		} {
			if got := l.objectsOf(generation); got != want {
				t.Errorf("generation %d has %s, want %s", generation, got, want)
			}
		}
	})
}

func TestPruneRemovesDecidedHibernations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, l := t.Context(), newLineage(t)
		l.hour("a")
		for number := uint32(1); number <= 20; number++ {
			check(t, l.g.Hibernate(ctx, l.b, number, "a"))
			check(t, l.g.Wake(ctx, l.b, number))
		}
		time.Sleep(8 * 24 * time.Hour)
		before := l.objectsOf(1)
		if l.prune(PruneOptions{Keep: 1, DryRun: true}); l.objectsOf(1) != before {
			t.Error("a dry run deleted objects")
		}
		if l.prune(PruneOptions{Keep: 1}); l.objectsOf(1) != "[FOUNDED ENTERED RESUMED]" {
			t.Errorf("%s are left", l.objectsOf(1))
		}
		check(t, l.g.Hibernate(ctx, l.b, 3, "a")) // requests of nodes that were paused
		check(t, l.g.TakeOver(ctx, l.b, 3))
		if h, err := l.g.Hibernation(ctx, l.b); err != nil || h != (Hibernation{Number: 21}) {
			t.Errorf("%+v, %v", h, err)
		}
	})
}
