package member

import (
	"context"
	"slices"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/cluster/timekeeper"
	"kai/node/internal/replication/replicas"
)

// fenceReserve is how far a fence is reserved ahead of the time that it was written at.
const fenceReserve = 2 * time.Second

// Clocks are the wall clocks of the components; see package timekeeper. Only Options.Tune sees them.
type Clocks struct {
	// Now is the agreed time, and Cluster the cluster time.
	Now, Cluster func() time.Time
	// Checked reports whether a majority has confirmed Now. Await waits briefly for that.
	Checked func() bool
	Await   func(ctx context.Context, founder bool)
}

// wireClocks follows openFence, and precedes the other components.
func (m *Member) wireClocks() {
	m.Time = timekeeper.New(tuned(m, timekeeper.Options{
		System: m.o.Wall, Floor: m.timeFloor, Witnesses: m.witnesses, Queries: m.Queries, Logger: m.log,
	}))
	m.clocks = tuned(m, Clocks{
		Now: m.Time.Now, Cluster: m.Time.ClusterTime, Checked: m.Time.Checked, Await: m.Time.Await,
	})
}

// timeFloor returns the latest cluster time that the disk or the bucket shows. Readers of the log ignore what seems to
// precede their snapshot, so the time must not fall behind that either.
func (m *Member) timeFloor() (floor time.Time) {
	if reserved := m.Fence.Reserved(); !reserved.IsZero() {
		floor = reserved.Add(-fenceReserve)
	}
	d := m.data.Load()
	if d == nil || d.Archiver == nil {
		return floor
	}
	backedUp := d.Archiver.Newest()
	if d.Continuous != nil {
		backedUp = d.Continuous.Reached()
	}
	if backedUp.After(floor) {
		return backedUp
	}
	return floor
}

// witnesses leaves out nodes that have neither a slot nor a partition, so that new machines cannot outvote the cluster
// that they join.
func (m *Member) witnesses() (peers []ring.NodeID, alone bool) {
	table := m.table.Load()
	if table == nil {
		return nil, false
	}
	configurations := cluster.Configurations(table)
	members := replicas.Nodes(configurations...)
	for _, info := range m.membership.View().Nodes {
		if info.Alive && info.ID != m.self && (info.Slot >= 0 || slices.Contains(members, info.ID)) {
			peers = append(peers, info.ID)
		}
	}
	onlySelf := func(c ring.Configuration) bool { return slices.Equal(c.Members, []ring.NodeID{m.self}) }
	return peers, slices.ContainsFunc(configurations, onlySelf)
}

// votes reports whether the replica can accept the other nodes' proposals.
func (m *Member) votes(d *DataPath) func() bool {
	return func() bool { return d.Replica.Healthy() && !m.Time.Stranded() }
}

// Now returns the agreed time.
func (m *Member) Now() time.Time { return m.clocks.Now() }

// timedBucket gives the handles of a bucket the member's agreed time.
type timedBucket struct {
	Bucket
	m *Member
}

// withClock may be called before Assemble, but the bucket must not be used until then.
func (m *Member) withClock(b Bucket) Bucket {
	if b == nil {
		return nil
	}
	return timedBucket{b, m}
}

func (t timedBucket) Get(ctx context.Context) (*backup.Bucket, error) {
	b, err := t.Bucket.Get(ctx)
	if err != nil {
		return nil, err
	}
	timed := *b
	timed.Clock = t.m
	return &timed, nil
}
