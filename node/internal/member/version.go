package member

import (
	"kai/node/console"
	"kai/node/internal/cluster/upgrade"
)

// watchVersion sets the cluster version and keeps it current.
func (m *Member) watchVersion(d *DataPath) error {
	watch, err := m.upgrade.Watch(tuned(m, upgrade.Options{
		Supports: upgrade.Latest, Hold: upgrade.Version(m.cfg.HoldClusterVersion), Table: d.Table,
		Membership: m.membership, Meta: m.store, Logger: m.log,
	}))
	d.add("cluster version", watch)
	return err
}

func (m *Member) versionStatus() *console.ClusterVersion {
	s := m.upgrade.State()
	status := &console.ClusterVersion{Current: int(s.Version), Supported: int(upgrade.Latest)}
	for _, id := range s.Held {
		status.HeldBy = append(status.HeldBy, string(id))
	}
	for _, id := range s.Waiting {
		status.WaitingFor = append(status.WaitingFor, string(id))
	}
	return status
}
