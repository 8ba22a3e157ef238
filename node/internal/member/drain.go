package member

import (
	"context"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/bootstrap"
	"kai/node/internal/cluster"
	"kai/node/internal/lifecycle/drain"
	"kai/node/internal/storage/store"
	"kai/node/record"
)

func (m *Member) newDrainer() *drain.Drainer {
	cfg := m.cfg
	return drain.New(tuned(m, drain.Options{
		Self: m.self, View: m.membership.View, SetDraining: m.setDraining, Notice: m.o.Cloud.Notice,
		Timeout: cfg.DrainTimeout, ShutdownDelay: cfg.ShutdownDelay, RequestTimeout: cfg.RequestTimeout,
		Hibernate: cfg.Hibernate, ReplaceAfter: cfg.ReplaceAfter,
		Loading: m.joining, MayHoldWrites: m.mayHoldWrites,
		MarkInput: func() func() bool { return m.Clients.MarkInput() }, OnlyNoreply: func() { m.Clients.OnlyNoreply() },
		NoreplyOpen: m.noreplyOpen, EndNoreply: m.endNoreply,
		WasReady: m.Lifecycle.WasReady, SetStopping: m.Lifecycle.SetStopping, Wall: m.clocks.Cluster, Logger: m.log,
	}))
}

// noreplyOpen implements drain.Options.NoreplyOpen.
func (m *Member) noreplyOpen() bool {
	port := m.port.Load()
	return port != nil && isClosed(m.Clients.NoreplyUsed()) && !isClosed(port.served)
}

// endNoreply implements drain.Options.EndNoreply.
func (m *Member) endNoreply() {
	if port := m.port.Load(); port != nil {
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

// setDraining never withdraws the drain of a failed disk. A hang may end in a failure before the Drainer is attached.
func (m *Member) setDraining(on bool) {
	if m.membership.SetDraining(on); !on && m.store.Failure() != nil {
		m.membership.SetDraining(true)
	}
}

func (m *Member) attachDrain(d *DataPath) {
	f := d.Founding
	drainable := drain.Cluster{
		Quorum: f.Quorum, Table: d.Table, Peers: m.Mesh.Peer, Voting: m.votes(d), Topology: d.Topology,
		Gate: m.Seal, Meta: m.store, FromSnapshot: f.Snapshot != "", Damaged: d.hasDamage,
	}
	if a := d.Archiver; a != nil {
		drainable.Backup = &drain.Backup{Freeze: m.Seal.Freeze, Final: a.Final, Leave: a.Leave, Newest: a.Newest}
		drainable.Backup.FinalIncrement, drainable.Backup.ReadBack = a.FinalIncrement, a.ReadBack
		drainable.Backup.ReadBackDue = a.ReadBackDue
		drainable.Backup.Probe = m.probeOpenBucket
		hibernations := m.own(f)
		drainable.Backup.Locked, drainable.Backup.MarkLocked = m.Seal.Locked, hibernations.MarkLocked
		if drainable.Hibernations = hibernations; d.Continuous != nil {
			drainable.Backup.Tail = func(ctx context.Context, t drain.Tail) (string, error) {
				return m.closeLog(ctx, d, hibernations, t)
			}
			drainable.Backup.FinishLog = d.Continuous.Finish
			drainable.Backup.Final, drainable.Backup.FinalIncrement = d.thenLog(a.Final), d.thenLog(a.FinalIncrement)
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
	return bootstrap.CopyRegister(ctx, b, snapshot)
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
