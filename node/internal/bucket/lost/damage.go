package lost

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"kai/backup"
	"kai/node/internal/bucket/continuous"
)

// CheckBase refuses a point whose fold would lose records of a damaged snapshot, unless accept is set or an operator
// has salvaged them. The pack can often be put back, but a fold without its records could never use it.
// It first applies a due flush, after which the damaged records may no longer matter.
//
// survivors means that nodes have yet to add their last writes to the log. Those may be in any partition that the
// cluster does not withhold.
func (p *Plan) CheckBase(ctx context.Context, point *continuous.Point, accept, survivors bool) error {
	if err := p.applyDueFlush(ctx, point); err != nil {
		return err
	}
	flushed := point.EnterEra(p.Era)
	if _, records := point.Size(); records == 0 && !flushed && !survivors {
		return nil // there is no fold
	}
	var withheld []int
	if survivors && p.founding.Snapshot != "" { // a generation that began empty withholds nothing
		base := backup.BaseOf(p.founding.Snapshot)
		lists, err := backup.RecordedUnavailable(ctx, p.Bucket, base, p.generation.Cluster)
		if err != nil {
			return fmt.Errorf("the cluster was not sealed: %w", err)
		}
		for _, list := range lists {
			withheld = append(withheld, list...)
		}
	}
	unlogged := func(i int) bool {
		return survivors && !slices.Contains(withheld, i*p.founding.Partitions/p.Base.Partitions)
	}
	accepted, refused, err := point.CheckBase(ctx,
		continuous.BaseCheck{Faults: p.faults, Unlogged: unlogged, Accept: accept})
	switch name := p.Base.Snapshot; {
	case err != nil:
		return fmt.Errorf("the cluster was not sealed: cannot check snapshot %s: %w", name, err)
	case len(refused) > 0:
		return fmt.Errorf("the cluster was not sealed: %d partitions of snapshot %s cannot be read or rebuilt (%w), "+
			"and the cluster has served them; put the pack back, or run kai backup salvage %[2]s --from DIR with an "+
			"old data directory. To give up the damaged records instead, run kai backup salvage %[2]s --confirm %[4]s "+
			"or kai backup seal --lost --partial", len(refused), name, refused[0].Err, p.generation.Name)
	case len(accepted) > 0:
		p.Progress.Notef("warning: the damaged records of %d partitions of snapshot %s are given up; their keys are "+
			"missing or have an earlier value, and deleted keys may reappear", len(accepted), name)
	}
	return nil
}

// CheckTail finds the damage that would stop Apply, as far as point shows it. It follows CheckBase, while survivors
// have yet to add their last writes.
func (p *Plan) CheckTail(ctx context.Context, point *continuous.Point) error {
	if !p.Unread {
		return nil
	}
	switch err := point.CheckTail(ctx); {
	case errors.Is(err, continuous.ErrNeedsFold):
		if err := p.readBase(ctx, false); err != nil {
			return err
		}
		return p.CheckBase(ctx, point, false, true)
	case err != nil:
		return p.comparisonFailed(err)
	}
	return nil
}

func (p *Plan) comparisonFailed(err error) error {
	err = fmt.Errorf("the cluster was not sealed: cannot compare the log with snapshot %s: %w", p.Base.Snapshot, err)
	if !backup.IsDamage(err) {
		return err
	}
	return fmt.Errorf("%w; put the pack back, or run kai backup salvage %s --from DIR with an old data directory. "+
		"To give up the damaged records instead, run kai backup salvage %[2]s --confirm %s",
		err, p.Base.Snapshot, p.generation.Name)
}
