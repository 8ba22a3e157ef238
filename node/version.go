package node

import (
	"kai/node/console"
	"kai/node/internal/data/upgrade"
)

// watchVersion sets the cluster version and keeps it current.
func (n *node) watchVersion(d *dataPath) error {
	watch, err := n.upgrade.Watch(upgrade.Options{
		Hold: upgrade.Version(n.cfg.HoldClusterVersion), Table: d.table, Membership: n.membership, Meta: n.store,
		Logger: n.log,
	})
	d.tasks = append(d.tasks, watch)
	return err
}

func (n *node) versionStatus() *console.ClusterVersion {
	s := n.upgrade.State()
	status := &console.ClusterVersion{Current: int(s.Version), Supported: int(upgrade.Latest)}
	for _, id := range s.Held {
		status.HeldBy = append(status.HeldBy, string(id))
	}
	for _, id := range s.Waiting {
		status.WaitingFor = append(status.WaitingFor, string(id))
	}
	return status
}
