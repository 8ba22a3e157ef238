package membership

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// sized is a registry whose last cluster has left a snapshot of some size.
type sized struct {
	*sleeping
	least, most float64
}

func (r sized) Ground(ctx context.Context) (Ground, error) {
	g, err := r.sleeping.Ground(ctx)
	g.Snapshot, g.MinSize, g.MaxSize = "last", r.least, r.most
	return g, err
}

func TestSizeOfTheSnapshotChoosesTheFounders(t *testing.T) {
	for name, c := range map[string]struct {
		least, most float64
		sealed      bool
		founders    int
		trouble     string
	}{
		"small":            {least: 0.4, most: 0.4, founders: 3},
		"fits barely":      {least: 0.9, most: 0.9, founders: 6},
		"long tail":        {least: 0.1, most: 50, founders: 6},
		"large":            {least: 1.1, most: 1.1, founders: 6},
		"large and sealed": {least: 1.1, most: 1.1, sealed: true, founders: 6},
		"too large":        {least: 3, most: 3, trouble: "start at least 3 more"},
		"no room":          {least: 1e18, most: 1e18, trouble: "nodes; enlarge the disks"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 1)
				defer w.close()
				r := &sleeping{register: register{ended: testFounding()}, takenOver: !c.sealed}
				for i := 1; i <= 6; i++ {
					w.seeds = append(w.seeds, nodeAddr(i))
				}
				var nodes []*node
				for i := 1; i <= 6; i++ {
					nodes = append(nodes, w.start(i, nodeAddr(i), &disk{}, func(o *Options) {
						o.Expect, o.Registry = 3, sized{r, c.least, c.most}
						o.Self.Zone = ""
					}))
					time.Sleep(10 * time.Second)
				}
				time.Sleep(time.Minute)
				f, _ := nodes[2].Founded()
				if trouble := nodes[2].Trouble(); len(f.Nodes) != c.founders || !strings.Contains(trouble, c.trouble) {
					t.Errorf("%d founders and trouble %q; want %d and %q", len(f.Nodes), trouble, c.founders, c.trouble)
				}
			})
		})
	}
}
