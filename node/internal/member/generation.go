package member

import (
	"context"
	"errors"
	"strings"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/data/cluster"
	"kai/node/ring"
)

const (
	// generationPatience is how long a restarted node waits for a bucket that fails, unless it is one that sleeps.
	generationPatience = 10 * time.Second
	generationRetry    = time.Second
)

// wireBucket sets m.bucket if there is one.
func (m *Member) wireBucket() (err error) {
	if m.o.Bucket == nil {
		return nil
	}
	m.bucket = ownBucket{m}
	m.memory, err = generation.LoadMemory(m.store, func() (uint32, bool) { return m.Seal.Suspended() })
	return err
}

// own returns the generation of f, which is this node's cluster.
func (m *Member) own(f ring.Founding) generation.Own {
	return generation.Own{Bucket: m.o.Bucket.Get, Founding: f, Memory: m.memory, Room: m.room, Prepare: m.preserveFlush}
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

// logBucket returns the Opener for the log. It verifies a directory before each use, which costs next to nothing. An
// object that went below a missing mount would leave a gap behind the recovery point.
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
//
// An outage of the bucket must not stop a rolling restart, so the wait is bounded. That does not hold for a node that
// sleeps: any client can start it, long after an operator has given it up.
func (m *Member) awaitGeneration(ctx context.Context, d *DataPath) error {
	_, registered := m.registered()
	suspension, _ := m.Seal.Suspended()
	if m.bucket == nil || !registered || m.o.Identity.Boot == 1 || suspension != 0 || m.Seal.Ended() {
		return nil
	}
	for began := time.Now(); ctx.Err() == nil; cluster.Sleep(ctx, generationRetry) {
		g, err := m.readGeneration(ctx, d.Founding, began)
		switch {
		case ctx.Err() != nil:
		case errors.Is(err, generation.ErrShared):
			return nil
		case err == nil:
			m.obeyGeneration(ctx, g)
			return nil
		case m.cfg.IdleStop == 0 && time.Since(began) >= generationPatience:
			m.log.Warn("serving although the bucket cannot confirm that this cluster has not been sealed", "error", err)
			return nil
		case time.Since(began) >= generationPatience:
			m.Lifecycle.SetLoading("cannot confirm in the bucket that its cluster has not been sealed: " + err.Error())
		default:
			m.Lifecycle.SetLoading("is waiting for the bucket to confirm that its cluster has not been sealed")
		}
	}
	return nil
}

// readGeneration gives the first attempts what is left of the patience, and later ones all of it.
func (m *Member) readGeneration(ctx context.Context, f ring.Founding, began time.Time) (generation.State, error) {
	limit := generationPatience - time.Since(began)
	if limit <= 0 && m.cfg.IdleStop > 0 {
		limit = generationPatience
	}
	ctx, cancel := context.WithTimeout(ctx, max(limit, generationRetry))
	defer cancel()
	g, err := m.own(f).Read(ctx)
	if err != nil {
		m.bucket.Reopen()
	}
	return g, err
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
		return cluster.ErrNotBootstrapped
	case name != f.Name:
		return errors.New("confirm must be the cluster's name")
	case m.Seal.Ended():
		return errors.New("this cluster has ended: restart the node with an empty data directory")
	}
	m.bucket.Reopen()
	if err := m.own(f).Adopt(ctx); err != nil {
		return err
	}
	m.log.Warn("an operator has registered the cluster in the bucket", "bucket", m.cfg.PublicBackupURL())
	if d := m.data.Load(); d != nil {
		d.Archiver.PollSoon()
	}
	return nil
}
