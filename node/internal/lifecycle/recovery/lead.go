package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/bucket/lost"
)

// takeOverAfter is how long the node that decided may stop calling before others complete the recovery.
const takeOverAfter = 45 * time.Second

// errWaiting means that nothing is to be done yet, and nothing is wrong.
var errWaiting = errors.New("waiting")

// lead decides and completes recoveries until ctx ends.
func (r *Recoverer) lead(ctx context.Context) {
	var finished backup.Generation
	for beat.Sleep(ctx, busyPoll) {
		s := r.sight.Load()
		if s.Generation == finished || !r.isDue(ctx, s) {
			continue
		}
		began := time.Now()
		switch err := r.attempt(ctx, s.Generation); {
		case err == nil:
			finished = s.Generation
		case ctx.Err() == nil && !errors.Is(err, errWaiting):
			r.setObstacle(err)
			// An attempt may read all data. The pause also lets another node take over.
			beat.Sleep(ctx, max(2*takeOverAfter, 2*time.Since(began)))
		}
	}
}

func (r *Recoverer) isDue(ctx context.Context, s *sight) bool {
	if s.decision != nil {
		by := s.decision.By
		return !r.o.Stopping() && (by == string(r.o.Self) || s.at.Sub(s.called[by]) >= takeOverAfter)
	}
	if r.o.After == 0 {
		return false
	}
	var ahead time.Duration
	if !s.member {
		ahead = lost.ProbeWait - 2*busyPoll // the probe overlaps the end of the window
	}
	err := r.checkLost(ctx, s, ahead)
	if err != nil {
		r.setObstacle(err)
	}
	return err == nil
}

// setObstacle logs and keeps why the recovery does not proceed.
func (r *Recoverer) setObstacle(err error) {
	text := ""
	if err != nil && !errors.Is(err, errWaiting) {
		text = err.Error()
	}
	r.mu.Lock()
	changed := text != r.obstacle
	r.obstacle = text
	r.mu.Unlock()
	if changed && text != "" {
		r.o.Logger.Warn("unattended recovery is waiting", "reason", text)
	}
}

// attempt takes g through the steps that are left, and returns nil once it is sealed.
func (r *Recoverer) attempt(ctx context.Context, g backup.Generation) error {
	r.working.Store(true)
	defer r.working.Store(false)
	b, err := r.bucket(ctx)
	if err != nil {
		return err
	}
	newest, err := generation.Newest(ctx, b, g.Name)
	switch {
	case err != nil && !errors.Is(err, generation.ErrHibernationUnknown): // a decided recovery must still end
		return err
	case newest.Phase == generation.Absent || newest.Number == g.Number && newest.Cluster != g.Cluster:
		return errors.New("this cluster is not the one that is registered in the bucket")
	case newest.Phase == generation.Sealed || newest.Number != g.Number:
		return nil
	}
	w := lost.Workflow{
		Bucket: b, Progress: logProgress{r.o.Logger}, Suffix: "-" + string(r.o.Self), MemoryBytes: r.o.MemoryBytes,
		ReadBackBytes: r.o.ReadBackBytes,
	}
	plan, err := w.Prepare(ctx, newest.Registration, nil)
	if err != nil {
		return err
	}
	defer plan.Close()
	if r.sight.Load().decision == nil {
		if err := r.decide(ctx, g, plan); err != nil {
			return err
		}
	}
	return r.complete(ctx, g, newest, plan)
}

// decide returns nil if this node has won the decision. What could prevent the seal is checked before, because the
// decision ends the partitions that still serve. Only unknown damage to a large snapshot may be found later.
func (r *Recoverer) decide(ctx context.Context, g backup.Generation, plan *lost.Plan) error {
	if logged, err := backup.HasLog(ctx, plan.Bucket); err != nil {
		return err
	} else if !logged {
		return errors.New("the bucket has no continuous backup")
	}
	if !r.sight.Load().member {
		if err := plan.Probe(ctx, lost.ProbeWait); err != nil {
			if r.sight.Load().decision != nil { // it has seen the winner's snapshot
				return errWaiting
			}
			return err
		}
	}
	point, err := plan.ReadLog(ctx, false)
	survivors := len(r.live(g)) > 0
	if err == nil {
		err = plan.CheckBase(ctx, point, false, survivors)
	}
	if err == nil && survivors {
		err = plan.CheckTail(ctx, point)
	}
	if err != nil {
		return err
	}
	s, err := r.nextSight(ctx, g)
	if err != nil {
		return err
	}
	if err := r.checkLost(ctx, s, 0); err != nil {
		r.setObstacle(err)
		return errWaiting
	}
	d := backup.Decision{By: string(r.o.Self), From: point.Complete.UTC(), At: r.o.Wall().UTC()}
	for _, n := range r.live(g) {
		d.Survivors = append(d.Survivors, string(n.ID))
	}
	r.registerKept = r.keepsRegister(g)
	writing, cancel := context.WithTimeout(ctx, stepTimeout) // the evidence ages
	defer cancel()
	if err := g.Decide(writing, plan.Bucket, d); err != nil {
		return err
	}
	if s, err = r.nextSight(ctx, g); err == nil && (s.decision == nil || s.decision.By != d.By) {
		return errWaiting
	}
	return err
}

// nextSight waits for a poll that begins after the call. It fails if the node has turned to another generation.
func (r *Recoverer) nextSight(ctx context.Context, g backup.Generation) (*sight, error) {
	for began := time.Now(); beat.Sleep(ctx, lookEvery); {
		switch s := r.sight.Load(); {
		case s.Generation != g:
			return nil, errWaiting
		case s.at.After(began):
			return s, nil
		}
	}
	return nil, ctx.Err()
}

// complete seals a generation whose recovery is decided. Any number of nodes may do so at once.
func (r *Recoverer) complete(ctx context.Context, g backup.Generation, state generation.State, plan *lost.Plan) error {
	s := r.sight.Load()
	for s.decision == nil || r.awaitsUploads(ctx, s) {
		var err error
		if s, err = r.nextSight(ctx, g); err != nil {
			return err
		}
	}
	point, err := plan.ReadLog(ctx, false)
	if err != nil {
		return err
	}
	for _, era := range s.Uploaded {
		plan.Era = max(plan.Era, era)
	}
	if err := plan.CheckBase(ctx, point, false, false); err != nil {
		return err
	}
	m, count, err := plan.Apply(ctx, point)
	if err != nil {
		return err
	}
	missing := func(node string) bool {
		_, uploaded := s.Uploaded[node]
		return !uploaded
	}
	wholeRegister := r.registerKept && s.decision.By == string(r.o.Self) &&
		!slices.ContainsFunc(s.decision.Survivors, missing)
	start, err := plan.Start(ctx, m, wholeRegister)
	if err != nil {
		return err
	}
	// Hibernated makes the next generation gather, load and register as it does for a resume.
	ended, err := state.End(ctx, backup.Sealed{Snapshot: start, At: r.o.Wall().UTC(), Lost: true, Hibernated: true})
	if err != nil {
		return fmt.Errorf("cannot write the seal: %w", err)
	}
	if ended.Snapshot == start {
		r.o.Logger.Warn("unattended recovery has sealed the lost generation",
			"generation", g.Number, "snapshot", start, "records", count.Records)
	}
	return nil
}

func (r *Recoverer) awaitsUploads(ctx context.Context, s *sight) bool {
	err := r.checkUploads(ctx, s)
	r.setObstacle(err)
	return err != nil
}
