package membership

import "kai/node/internal/base/ring"

// refusesEmpty reports whether this node must not bootstrap a cluster that starts from snapshot. The registry is still
// read meanwhile, so a bucket that appears late is resumed.
func (g *genesis) refusesEmpty(snapshot string) bool {
	if !g.requireData || snapshot != "" {
		return false
	}
	g.block("empty", "not starting an empty cluster, because KAI_REQUIRE_DATA is set: "+g.whyEmpty()+
		"; only for a new cluster, start once without that setting")
	return true
}

// logIfEmpty reports that this node has bootstrapped a cluster without data.
func (g *genesis) logIfEmpty(f *ring.Founding) {
	if f.Snapshot == "" && isFounder(f, g.self.ID) {
		g.log.Warn("starting an empty cluster: "+g.whyEmpty()+"; set KAI_REQUIRE_DATA=true to forbid this",
			"cluster", f.Name, "generation", f.Generation)
	}
}

func (g *genesis) whyEmpty() string {
	if g.registered {
		return "the data directory, the peers and the bucket have no data of this cluster; if they should, check " +
			"KAI_DATA_DIR, KAI_DISCOVERY, KAI_CLUSTER, KAI_BACKUP_URL and their mounts"
	}
	return "the data directory and the peers have no data of this cluster; if they should, check KAI_DISCOVERY, " +
		"KAI_DATA_DIR and its mount"
}
