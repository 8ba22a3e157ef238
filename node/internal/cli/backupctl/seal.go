package backupctl

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"kai/backup"
	"kai/node/console"
	"kai/node/internal/base/beat"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/catalog"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/bucket/lost"
)

// SealOptions are the options of Seal.
type SealOptions struct {
	// Confirm must be the cluster's name.
	Confirm string
	// Wait bounds the total wait for moves and for the final snapshot. Reading it back does not count.
	Wait time.Duration
}

// SealResult describes a generation that has ended, and the snapshot that the next one starts from.
type SealResult struct {
	Cluster    string    `json:"cluster"`
	Generation uint32    `json:"generation"`
	Snapshot   string    `json:"snapshot"`
	Cut        time.Time `json:"cut"`
	catalog.Count
	Lost bool `json:"lost"`
	// Gap describes a gap in the log that SealLostOptions.Partial has accepted. The snapshot has only some of the
	// changes after Cut.
	Gap string `json:"gap,omitempty"`
	// Point is what SealLostOptions.LaggingCopy has recovered. It has no write from after its Time.
	Point *PointInfo `json:"point,omitempty"`
	// Unread is true if the snapshot's packs were only checked for their presence.
	Unread bool `json:"unread,omitempty"`
}

// sealPhase is a step of sealing a running cluster:
//
//	prepare → freeze → snapshot → read back → confirm → commit
//	   ↑________|         ↑__________|
//	 a move began       damage: upload everything, once
//
// A failure before commit reopens the nodes. Commit is irreversible.
type sealPhase int

const (
	phasePrepare sealPhase = iota
	phaseFreeze
	phaseSnapshot
	phaseReadBack
	phaseConfirm
	phaseCommit
)

// sealer is the state of one Seal.
type sealer struct {
	Controller
	generation *backup.Founded
	deadline   time.Time
	nodes      nodeSet
	frozen     bool        // some nodes may be refusing writes
	since      []time.Time // when each node was sealed
	full       bool        // the snapshot must not reuse earlier packs
	manifest   *backup.Manifest
	start      string // what the next generation starts from: manifest, or a tail of it
	count      catalog.Count
	unpin      func()
}

// Seal ends a running cluster with a final snapshot that holds every acknowledged write and has been read back.
func (c Controller) Seal(ctx context.Context, opts SealOptions) (SealResult, error) {
	st, err := c.status(ctx)
	if err != nil {
		return SealResult{}, err
	}
	g, err := c.confirmGeneration(ctx, st.Cluster.Name, opts.Confirm)
	if err != nil {
		return SealResult{}, err
	}
	if g.Cluster != st.Cluster.ID {
		return SealResult{}, fmt.Errorf("the node belongs to cluster %q, but generation %d in the bucket is cluster "+
			"%q: check --admin and --url", st.Cluster.ID, g.Generation, g.Cluster)
	}
	if !c.Bucket.Key.Writes(catalog.NodesKey(c.Bucket, st)) {
		c.Bucket = catalog.WithoutKey(c.Bucket)
	}
	s := &sealer{Controller: c, generation: g, deadline: time.Now().Add(opts.Wait), unpin: func() {}}
	defer func() { s.unpin() }()
	steps := [...]func(context.Context) (sealPhase, error){
		phasePrepare: s.prepare, phaseFreeze: s.freeze, phaseSnapshot: s.snapshot,
		phaseReadBack: s.readBack, phaseConfirm: s.confirm,
	}
	for phase := phasePrepare; phase != phaseCommit; {
		if phase, err = steps[phase](ctx); err != nil {
			return SealResult{}, s.rollBack(ctx, err)
		}
	}
	return s.commit(ctx)
}

// prepare waits until no partition is moving, and checks that every live node can be reached. Sealed nodes could
// not finish a move, and a moving partition cannot be snapshotted.
func (s *sealer) prepare(ctx context.Context) (sealPhase, error) {
	patience := min(gossipDelay, time.Until(s.deadline))
	return phaseFreeze, s.awaitGossip(ctx, patience, func() error { return s.findNodes(ctx) })
}

func (s *sealer) findNodes(ctx context.Context) error {
	task := s.Progress.Start("waiting for moves", "partitions")
	defer task.Finish()
	st, err := s.status(ctx)
	for total := 0; err == nil && st.Moving > 0; st, err = s.status(ctx) {
		total = max(total, st.Moving)
		task.Step(total-st.Moving, total)
		if time.Now().After(s.deadline) {
			return fmt.Errorf("%d partitions are still moving: try again later, or raise --wait", st.Moving)
		}
		if !beat.Sleep(ctx, pollInterval) {
			return ctx.Err()
		}
	}
	if err != nil {
		return err
	}
	s.nodes = s.nodesOf(st)
	if err := s.nodes.checkQuorum(st.Cluster.Quorum); err != nil {
		return err
	}
	_, err = s.nodes.states(ctx)
	return err
}

// freeze stops client writes, lets the replicas converge, and then has them refuse all proposals.
func (s *sealer) freeze(ctx context.Context) (next sealPhase, err error) {
	s.frozen = true
	if err := s.nodes.enter(ctx, console.SealQuiet); err != nil {
		return next, err
	}
	if err := s.nodes.settle(ctx); err != nil {
		return next, err
	}
	if err := s.nodes.enter(ctx, console.SealSet); err != nil {
		return next, err
	}
	st, err := s.status(ctx)
	if err != nil {
		return next, err
	}
	if st.Moving > 0 {
		return phasePrepare, s.reopen(ctx)
	}
	s.since, err = s.nodes.sealedSince(ctx)
	return phaseSnapshot, err
}

// snapshot has the nodes take the final snapshot. They read the packs that they reuse and replace damaged ones.
func (s *sealer) snapshot(ctx context.Context) (next sealPhase, err error) {
	st, err := s.status(ctx) // for the nodes' current time
	if err != nil {
		return next, err
	}
	begin := catalog.NewBegin(s.Bucket, st, fmt.Sprintf("sealed-%d-%s", s.generation.Generation, catalog.Timestamp()))
	begin.ReadBack, begin.Urgent, begin.Full = true, true, s.full
	if s.full {
		begin.Snapshot += "-full"
	}
	unpin, err := s.pin(ctx, &backup.Manifest{Begin: begin}, "seal", false)
	if err != nil {
		return next, err
	}
	s.unpin()
	s.unpin = unpin
	if err := catalog.Announce(ctx, s.Bucket, begin, archive.Patience); err != nil {
		return next, err
	}
	if s.manifest, err = s.awaitSnapshot(ctx, begin, time.Until(s.deadline)); err != nil {
		s.workflow().Abandon(ctx, begin.Snapshot)
		return next, err
	}
	if s.manifest.Cluster != begin.Cluster || s.manifest.Key != begin.Key {
		return next, fmt.Errorf("snapshot %s has another cluster or key than requested: check who else writes to "+
			"the bucket", begin.Snapshot)
	}
	return phaseReadBack, nil
}

// readBack reads the whole snapshot. It does not rely on the nodes' checks.
func (s *sealer) readBack(ctx context.Context) (next sealPhase, err error) {
	began := time.Now()
	s.count, err = s.verifyFinal(ctx)
	if err == nil {
		s.start, err = s.workflow().StartAfter(ctx, s.manifest)
	}
	s.deadline = s.deadline.Add(time.Since(began))
	var damaged *lost.DamagedError
	switch {
	case !errors.As(err, &damaged):
		return phaseConfirm, err
	case s.full:
		return next, fmt.Errorf("%w, although it was just uploaded: check the bucket's storage", err)
	}
	s.Progress.Notef("warning: %v; uploading all data again", err)
	s.full = true
	return phaseSnapshot, nil
}

func (s *sealer) verifyFinal(ctx context.Context) (catalog.Count, error) {
	if s.lacksKey(s.manifest) {
		return s.verifyChecksums(ctx, s.manifest)
	}
	v, err := s.verify(ctx, s.manifest, true)
	if err == nil && len(v.Faults) > 0 {
		err = &lost.DamagedError{Snapshot: v.Snapshot, Faults: v.Faults}
	}
	return v.Count, err
}

// confirm checks that every node has stayed sealed. It comes last because the earlier phases can take hours.
func (s *sealer) confirm(ctx context.Context) (sealPhase, error) {
	since, err := s.nodes.sealedSince(ctx)
	if err == nil && !slices.EqualFunc(s.since, since, time.Time.Equal) {
		err = errors.New("a node was restarted or reopened, so the snapshot may lack writes: try again")
	}
	return phaseCommit, err
}

// commit writes the seal. If that fails the nodes stay sealed, because the write may have succeeded.
func (s *sealer) commit(ctx context.Context) (SealResult, error) {
	result, err := s.writeSeal(ctx, s.generation, s.manifest, s.count, backup.Sealed{Snapshot: s.start})
	if err != nil {
		return result, err
	}
	if err := s.nodes.enter(ctx, console.SealEnded); err != nil {
		s.Progress.Notef("warning: some nodes will learn of the seal from the bucket: %v", err)
	}
	return result, nil
}

func (s *sealer) rollBack(ctx context.Context, cause error) error {
	if !s.frozen {
		return cause
	}
	if err := s.reopen(ctx); err != nil {
		return errors.Join(cause, err)
	}
	return fmt.Errorf("the cluster was not sealed and accepts writes again: %w", cause)
}

func (s *sealer) reopen(ctx context.Context) error {
	s.frozen = false
	return s.nodes.reopen(context.WithoutCancel(ctx)) // an interrupt must not leave the nodes sealed
}

// confirmGeneration returns the current generation of a cluster if it has not ended and confirm is its name.
func (c Controller) confirmGeneration(ctx context.Context, name, confirm string) (*backup.Founded, error) {
	newest, err := generation.NewestWithData(ctx, c.Bucket, name)
	g := newest.Registration
	switch {
	case err != nil && !errors.Is(err, generation.ErrHibernationUnknown): // a seal is the way on from that
		return nil, err
	case newest.Phase == generation.Absent:
		return nil, fmt.Errorf("cluster %q is not registered in the bucket: use its nodes' KAI_BACKUP_URL", name)
	case newest.Phase == generation.Sealed:
		return nil, fmt.Errorf("generation %d of cluster %q has already ended, with snapshot %q: start empty nodes "+
			"to bootstrap the next one", newest.Number, name, newest.Snapshot)
	case confirm != name:
		return nil, usagef("this permanently ends generation %d of cluster %q (%s, bootstrapped %s): rerun with "+
			"--confirm %s", g.Generation, name, g.Cluster, g.At.Format(time.RFC3339), name)
	}
	return g, nil
}

// writeSeal ends g with end, whose snapshot is m or a tail of it.
func (c Controller) writeSeal(
	ctx context.Context, g *backup.Founded, m *backup.Manifest, count catalog.Count, end backup.Sealed,
) (SealResult, error) {
	end.At = time.Now().UTC()
	ended, err := generation.AtRegistration(c.Bucket, g).End(ctx, end)
	switch {
	case err != nil:
		return SealResult{}, fmt.Errorf("the seal may or may not have been written: %w; run the command again", err)
	case end.Latest && ended.Saved():
		c.Progress.Notef("empty nodes have meanwhile resumed the cluster from its hibernation, which loses nothing")
	case ended.Snapshot != end.Snapshot:
		return SealResult{}, fmt.Errorf("another command sealed the cluster first, with snapshot %s", ended.Snapshot)
	}
	return SealResult{g.Cluster, g.Generation, m.Snapshot, m.Cut, count, end.Lost, "", nil, false}, nil
}

// UnsealResult is the result of Unseal.
type UnsealResult struct {
	Opened int `json:"opened"`
	// Down lists the admin addresses of nodes that may still be sealed when they return.
	Down []string `json:"down"`
}

// Unseal reopens the nodes after an interrupted Seal. It needs no bucket: each node checks for the seal itself.
func (c Controller) Unseal(ctx context.Context) (result UnsealResult, err error) {
	err = c.awaitGossip(ctx, gossipDelay, func() error {
		st, err := c.status(ctx)
		if err != nil {
			return err
		}
		nodes := c.nodesOf(st)
		result = UnsealResult{len(nodes.live), nodes.down}
		return nodes.reopen(ctx)
	})
	return result, err
}
