package backup

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// lacking takes a snapshot that refers to origin for its first partition.
func (l *lineage) lacking(snapshot, origin string) {
	o := options(l.b, "n1", newHeld(10, 10))
	o.Cluster = l.g.Cluster
	o.Unavailable = func(_ context.Context, p int) (string, bool, error) { return origin, p == 0, nil }
	_, err := New(o).Take(l.t.Context(), snapshot, allNow)
	check(l.t, err)
	time.Sleep(time.Minute)
}

// A salvage takes what the damaged pack held from the log of the cluster that wrote it.
func TestPruneKeepsTheSourcesOfUnavailablePartitions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, o := newLineage(t), PruneOptions{Keep: 1}
		l.hour("damaged")
		l.succeed("damaged")
		for _, next := range []func(){
			func() { l.lacking("b", "damaged") }, func() { l.succeed("b") }, func() { l.lacking("c", "b") },
		} {
			next()
			l.prune(o)
			l.expectLog("c1", 2)
		}
		l.hour("whole")
		l.prune(o)
		l.expectLog("c1", 0)
	})
}
