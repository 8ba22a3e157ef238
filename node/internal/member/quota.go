package member

import (
	"kai/node/internal/base/ring"
	"kai/node/internal/frontend/quota"
)

// wireQuota adds the task that storage limits need, unless there is no user file.
func (m *Member) wireQuota(d *DataPath) {
	if m.o.ClientSecurity.Users == nil {
		return
	}
	meter := quota.New(quota.Options{
		Self: m.self, Logger: m.log, Users: m.o.ClientSecurity.Users, Queries: m.Queries,
		View: m.membership.View, Partitions: d.Founding.Partitions,
		Members: func(p ring.Partition) []ring.NodeID { return d.Table.Configuration(p).Members },
		Heads:   d.Replica.Heads, Unloaded: d.Replica.Unloaded, Era: d.Replica.Era, Wall: m.clocks.Now,
	})
	d.add("storage limits", meter.Run)
}
