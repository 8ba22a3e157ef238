package member

import (
	"context"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/bucket/load"
	"kai/node/internal/cluster"
	"kai/node/internal/lifecycle/drain"
	"kai/node/internal/storage/store"
	"kai/node/record"
)

func (m *Member) newDrainer() *drain.Drainer {
	cfg := m.cfg
	return drain.New(tuned(m, drain.Options{
		Self: m.self, Timeout: cfg.DrainTimeout, ShutdownDelay: cfg.ShutdownDelay, RequestTimeout: cfg.RequestTimeout,
		Hibernate: cfg.Hibernate, ReplaceAfter: cfg.ReplaceAfter,
		Node: drainNode{m}, Gossip: drainNode{m}, Clients: drainNode{m}, Cloud: m.o.Cloud,
		Wall: m.clocks.Cluster, Logger: m.log,
	}))
}

// drainNode implements drain.Node, drain.Gossip and drain.Clients.
type drainNode struct{ m *Member }

func (n drainNode) SetStopping(step string)          { n.m.Lifecycle.SetStopping(step) }
func (n drainNode) WasReady() bool                   { return n.m.Lifecycle.WasReady() }
func (n drainNode) Loading() bool                    { return n.m.joining() }
func (n drainNode) MayHoldWrites() bool              { return n.m.mayHoldWrites() }
func (n drainNode) View() *ring.View                 { return n.m.membership.View() }
func (n drainNode) MarkInput() (pending func() bool) { return n.m.Clients.MarkInput() }
func (n drainNode) OnlyNoreply()                     { n.m.Clients.OnlyNoreply() }

func (n drainNode) NoreplyOpen() bool {
	port := n.m.port.Load()
	return port != nil && isClosed(n.m.Clients.NoreplyUsed()) && !isClosed(port.served)
}

func (n drainNode) EndNoreply() {
	if port := n.m.port.Load(); port != nil {
		port.endNoreply()
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// SetDraining never withdraws the drain of a failed disk. A hang may end in a failure before the Drainer is attached.
func (n drainNode) SetDraining(on bool) {
	if n.m.membership.SetDraining(on); !on && n.m.store.Failure() != nil {
		n.m.membership.SetDraining(true)
	}
}

// drainData implements drain.Replica, drain.Snapshots and drain.Log.
type drainData struct {
	*archive.Archiver // nil without a bucket
	m                 *Member
	d                 *DataPath
	hibernations      generation.Own
}

func (x drainData) Voting() bool                            { return x.m.votes(x.d)() }
func (x drainData) Damaged() bool                           { return x.d.hasDamage() }
func (x drainData) Probe(ctx context.Context) error         { return x.m.probeOpenBucket(ctx) }
func (x drainData) Finish(ctx context.Context) (int, error) { return x.d.Continuous.Finish(ctx) }

func (x drainData) Tail(ctx context.Context, t drain.Tail) (base string, err error) {
	return x.m.closeLog(ctx, x.d, x.hibernations, t)
}

func (x drainData) Final(ctx context.Context, name string, turn func(int) time.Duration) error {
	return x.extendLog(ctx, x.Archiver.Final(ctx, name, turn))
}

func (x drainData) FinalIncrement(ctx context.Context, name string, turn func(int) time.Duration) error {
	return x.extendLog(ctx, x.Archiver.FinalIncrement(ctx, name, turn))
}

// extendLog follows a final snapshot, whose error it returns. After a success, it extends the log past the cut.
func (x drainData) extendLog(ctx context.Context, err error) error {
	if err == nil && x.d.Continuous != nil {
		x.d.Continuous.PassSnapshot(ctx)
	}
	return err
}

func (m *Member) attachDrain(d *DataPath) {
	f, data := d.Founding, drainData{Archiver: d.Archiver, m: m, d: d}
	drainable := drain.Cluster{
		Quorum: f.Quorum, FromSnapshot: f.Snapshot != "",
		Table: d.Table, Peers: m.Mesh.Peer, Topology: d.Topology, Replica: data, Gate: m.Seal, Meta: m.store,
	}
	if d.Archiver != nil {
		data.hibernations = m.own(f)
		drainable.Snapshots, drainable.Hibernations = data, data.hibernations
		if d.Continuous != nil {
			drainable.Log = data
		}
	}
	m.Drain.Attach(tuned(m, drainable))
	d.add("drain", m.Drain.Run)
	d.add("hung disk", m.watchDisk)
}

// preserveFlush spares a hibernation the download of a partition unless a delayed flush is pending.
func (m *Member) preserveFlush(ctx context.Context, b *backup.Bucket, snapshot string) error {
	if state, err := m.store.Meta(cluster.FlushMeta); err == nil && record.ParseCutoff(state).Delay == 0 {
		return nil
	}
	return load.CopyRegister(ctx, b, snapshot)
}

func (m *Member) watchDisk(ctx context.Context) error {
	m.Drain.WatchDisk(ctx, tuned(m, drain.Disk{
		Waiting: func() time.Duration { return m.store.Stats().Waiting },
		Limit:   store.DiskHangs, SetHung: m.membership.SetHung,
	}))
	return nil
}

// watchDiskDuringLoad announces a disk that hangs before the data path opens, until stop is called.
func (m *Member) watchDiskDuringLoad(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	group, _ := m.startAll(ctx, Task{"hung disk", m.watchDisk}, Task{"disk probe", func(ctx context.Context) error {
		drain.ProbeDisk(ctx, m.store)
		return nil
	}})
	return func() {
		cancel()
		_ = group.Wait() // neither task fails
	}
}
