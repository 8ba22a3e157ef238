package member

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/cluster"
	"kai/node/internal/lifecycle"
	"kai/node/internal/lifecycle/drain"
)

const (
	generationPatience = 10 * time.Second
	generationRetry    = time.Second
	// keptRunningMeta is set from a failed idle stop until the start that follows it in the same process.
	keptRunningMeta = "kept running"
)

// GenerationWait is how a restarted node waits for a bucket that fails. Only Options.Tune sees it.
type GenerationWait struct {
	// Patience is the time after which the node may serve anyway; see mayServeUnconfirmed.
	Patience time.Duration
	// Vouched reports whether an operator has confirmed that the cluster has not been replaced.
	Vouched func() bool
}

// wireBucket sets m.bucket if there is one.
func (m *Member) wireBucket() (err error) {
	if m.later, err = generation.LoadLater(m.store); err != nil {
		return err
	}
	if m.o.Bucket != nil {
		m.bucket = ownBucket{m}
	}
	m.memory, err = generation.LoadMemory(m.store, func() (uint32, bool) { return m.Seal.Suspended() })
	return err
}

// own returns the generation of f, which is this node's cluster.
func (m *Member) own(f ring.Founding) generation.Own {
	return generation.Own{
		Bucket: m.o.Bucket.Get, Founding: f, Memory: m.memory, Later: m.later, Room: m.room, Prepare: m.preserveFlush,
	}
}

// registered returns this node's cluster, unless it has none or a provisional one.
func (m *Member) registered() (ring.Founding, bool) {
	f, founded := m.membership.Founded()
	return f, founded && !m.membership.Provisional()
}

// ownBucket is the bucket as components see it: it fails while it lacks what the disk knows to be there.
type ownBucket struct{ m *Member }

func (b ownBucket) Get(ctx context.Context) (*backup.Bucket, error) {
	if f, ok := b.m.registered(); ok {
		return b.m.own(f).Open(ctx)
	}
	return b.m.o.Bucket.Get(ctx)
}

func (b ownBucket) Reopen() {
	b.m.memory.Doubt()
	b.m.o.Bucket.Reopen()
}

// logBucket returns the Opener for the log. It verifies a directory before each use, which costs next to nothing. The
// handle notices a missing mount, but not a directory that was emptied in place.
func (m *Member) logBucket(d *DataPath) generation.Opener {
	if !strings.HasPrefix(m.cfg.BackupURL, "file:") {
		return d.Archiver.Bucket
	}
	return func(ctx context.Context) (*backup.Bucket, error) {
		if err := m.own(d.Founding).Verify(ctx); err != nil {
			return nil, err
		}
		return d.Archiver.Bucket(ctx)
	}
}

// awaitGeneration keeps a restarted node from serving until it has read that its generation is open. A suspended node
// reads that anyway before it resumes, and a new one has just done so.
func (m *Member) awaitGeneration(ctx context.Context, d *DataPath) error {
	if _, registered := m.registered(); m.bucket == nil || !registered {
		return nil
	}
	suspension, _ := m.Seal.Suspended()
	exempt := m.keptRunning(ctx) || m.o.Identity.Boot == 1 || suspension != 0
	if m.Seal.Ended() || exempt && m.later.Heard() == nil {
		if decided, _ := m.Recoverer.LookFirst(ctx, d.Founding); decided { // the recoverer reports a failure
			return m.Seal.Abandon(ctx)
		}
		return nil
	}
	defer m.unconfirmed.Store(false)
	awayBriefly := m.servedLately()
	wait := tuned(m, GenerationWait{Patience: generationPatience, Vouched: m.vouched.Load})
	deadline := time.Now().Add(wait.Patience)
	limit := max(time.Until(deadline), generationRetry)
	for ; ctx.Err() == nil; beat.Sleep(ctx, generationRetry) {
		decided, err := m.lookAtGeneration(ctx, d.Founding, limit)
		left, later := time.Until(deadline), m.laterReason()
		limit = generationPatience
		switch {
		case ctx.Err() != nil:
		case decided:
			return m.Seal.Abandon(ctx)
		case m.Seal.Ended():
			return nil
		case later != "":
			m.unconfirmed.Store(false)
			if m.Lifecycle.Facts().Progress != later {
				m.log.Error("this node does not serve", "reason", "it "+later)
			}
			m.Lifecycle.SetLoading(later)
		case err == nil:
			return nil
		case left > 0:
			limit = max(left-generationRetry, generationRetry)
			m.Lifecycle.SetLoading("is waiting for the bucket to confirm that its cluster has not been sealed")
		case wait.Vouched() || m.mayServeUnconfirmed(ctx, d, awayBriefly):
			m.log.Warn("serving although the bucket cannot confirm that this cluster has not been sealed", "error", err)
			return nil
		default:
			reason := fmt.Sprintf("%s: %v. If no other cluster has replaced it, run kai recover --confirm %s "+
				"--without-bucket on this node", lifecycle.Unconfirmed, err, d.Founding.Name)
			if !m.unconfirmed.Swap(true) {
				m.log.Error("this node does not serve", "reason", "it "+reason)
			}
			m.Lifecycle.SetLoading(reason)
		}
	}
	return nil
}

// mayServeUnconfirmed reports whether a restarted node may serve although its bucket fails. That needs evidence that
// its cluster has not been replaced meanwhile: its peers still serve, or it has been away only briefly. The latter does
// not rule out an unattended recovery. Any client can start a node that sleeps, so that one needs an operator.
func (m *Member) mayServeUnconfirmed(ctx context.Context, d *DataPath, awayBriefly bool) bool {
	switch {
	case m.cfg.IdleStop > 0:
		return false
	case m.cfg.AutoRecover == 0 && awayBriefly:
		return true
	}
	return m.Drain.PeersServe(ctx, &drain.Cluster{Quorum: d.Founding.Quorum, Table: d.Table, Peers: m.Mesh.Peer})
}

// lookAtGeneration obeys the generation's state, and reports whether an unattended recovery has decided to end it. An
// error means that the generation may have ended.
func (m *Member) lookAtGeneration(ctx context.Context, f ring.Founding, limit time.Duration) (decided bool, err error) {
	g, err := m.readGeneration(ctx, f, limit)
	switch {
	case err == nil:
		m.obeyGeneration(ctx, g)
	case errors.Is(err, generation.ErrShared):
	case errors.Is(err, generation.ErrHibernationUnknown) && backup.IsDamage(err): // it has no seal
	default:
		return false, err
	}
	return m.Recoverer.LookFirst(ctx, f)
}

func (m *Member) readGeneration(ctx context.Context, f ring.Founding, limit time.Duration) (generation.State, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	g, err := m.own(f).Confirm(ctx)
	if err != nil {
		m.bucket.Reopen()
	}
	return g, err
}

// keepRunning tells the next start that the node has not been away, so that it need not wait for the bucket that has
// just failed its idle stop.
func (m *Member) keepRunning(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, generationPatience)
	defer cancel()
	_ = cluster.PutMeta(ctx, m.store, keptRunningMeta, []byte{1}) // without it, the start waits
}

// keptRunning reports whether keepRunning preceded this start. It is true at most once.
func (m *Member) keptRunning(ctx context.Context) bool {
	mark, err := m.store.Meta(keptRunningMeta)
	return err == nil && len(mark) > 0 && cluster.PutMeta(ctx, m.store, keptRunningMeta, nil) == nil
}

// obeyGeneration restricts the node if its generation has ended or hibernated while it was down. The restriction is in
// force even if the disk cannot store it.
func (m *Member) obeyGeneration(ctx context.Context, g generation.State) {
	ctx, cancel := context.WithTimeout(ctx, generationPatience)
	defer cancel()
	var err error
	switch g.Phase {
	case generation.Sealed:
		err = m.Seal.End(ctx)
	case generation.Hibernated, generation.TakenOver:
		err = m.Seal.Suspend(ctx, g.Hibernation, 0)
	}
	if err != nil {
		m.log.Warn("cannot store the state of the cluster's generation", "phase", g.Phase.String(), "error", err)
	}
}

// Register implements the route of kai backup register.
func (m *Member) Register(ctx context.Context, name string) error {
	f, registered := m.registered()
	switch {
	case m.bucket == nil:
		return errors.New("this node has no bucket: set KAI_BACKUP_URL")
	case !registered:
		return fmt.Errorf("%w, so this node has nothing to register: ask a node that has the cluster's data, or, if "+
			"all disks are lost, run kai backup seal --lost", cluster.ErrNotBootstrapped)
	case name != f.Name:
		return errors.New("confirm must be the cluster's name")
	case m.Seal.Ended() && !m.Seal.Halted():
		return errors.New("this cluster has ended: restart the node with an empty data directory, " +
			"and keep the old one")
	}
	m.bucket.Reopen()
	if err := m.own(f).Adopt(ctx); err != nil {
		return err
	}
	m.later.Overrule() // Adopt has found no later generation in this bucket
	m.log.Warn("an operator has registered the cluster in the bucket", "bucket", m.cfg.PublicBackupURL())
	if d := m.data.Load(); d != nil {
		d.Archiver.PollSoon()
	}
	return nil
}
