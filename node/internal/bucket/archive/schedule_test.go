package archive

import (
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
)

// Two nodes have different partitions, and learn of two snapshots in different orders.
func TestNodesAtDifferentSnapshotsDoNotWaitForEachOther(t *testing.T) {
	simulate(t, 2, func(r *rig) {
		start := func(i int) {
			a := r.node(i, r.bucket)
			a.o.Configuration = func(p ring.Partition) ring.Configuration {
				return ring.Configuration{Members: []ring.NodeID{r.view()[p%2].ID}}
			}
			r.run(a)
		}
		r.announce(backup.Begin{Snapshot: "later", Cut: time.Now()})
		start(0)
		r.announce(backup.Begin{Snapshot: "earlier", Cut: time.Now().Add(-time.Second)})
		start(1)
		r.polls(5)
		if all := r.snapshots(); len(all) != 2 || !all[0].Complete() || !all[1].Complete() {
			r.Errorf("the snapshots are not complete: %+v", all)
		}
		if n := r.logged("snapshot complete"); n != 4 {
			r.Errorf("the nodes report %d completions, want one for each node and snapshot", n)
		}
	})
}
