package lost

import (
	"context"
	"errors"
	"fmt"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/continuous"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/bucket/load"
	"kai/node/record"
)

// A later flush_all replaces a delayed one, and that command may be among the lost writes. Running the replaced flush
// would remove everything that was recovered. So a seal keeps a delayed flush exactly when no replacement can be lost:
// the flush was due by the recovery point, or the bucket has every write to the flush register.

// applyDueFlush enters the era of a delayed flush that was due by the recovery point. Any other one stays pending.
func (p *Plan) applyDueFlush(ctx context.Context, point *continuous.Point) error {
	point.EnterEra(p.Era)
	flush, err := point.FlushRegister(ctx)
	inherited := err == nil && flush == record.Cutoff{} // the log has no register until the generation changes it
	if inherited {
		flush, err = p.inheritedFlush(ctx)
	}
	if err != nil && !backup.IsDamage(err) && !errors.Is(err, backup.ErrKey) {
		return fmt.Errorf("the cluster was not sealed: cannot check for a delayed flush_all: %w", err)
	}
	p.pending = flush
	// The recovery point is a cluster time, which stays ahead for hours after a clock was wrong.
	due := !flush.Due.After(point.Complete) && !flush.Due.After(p.Bucket.Now())
	// A generation takes no command before its registration.
	if flush.Next != 0 && (due || inherited && flush.Due.Before(p.generation.At)) {
		p.Era, p.pending = max(p.Era, flush.Next), record.Cutoff{}
	}
	return nil
}

func (p *Plan) inheritedFlush(ctx context.Context) (record.Cutoff, error) {
	if p.founding.Snapshot == "" {
		return record.Cutoff{}, nil
	}
	resumed, err := generation.Resumed(ctx, p.Bucket, p.founding)
	if err != nil {
		return record.Cutoff{}, err
	}
	return load.InheritedFlush(ctx, p.Bucket, p.founding, resumed)
}

// Start returns the name that the seal must record for m, which is the result of Apply. wholeRegister means that the
// bucket has every acknowledged write to the flush register.
func (p *Plan) Start(ctx context.Context, m *backup.Manifest, wholeRegister bool) (string, error) {
	return p.passOn(ctx, m, p.Tail, p.pending, wholeRegister)
}

// StartAlone is Start for a generation without survivors. Its register is whole only after a complete hibernation,
// unless the operator has accepted a partial log.
func (p *Plan) StartAlone(ctx context.Context, m *backup.Manifest, partial bool) (string, error) {
	if p.pending.Delay == 0 || partial {
		return p.Start(ctx, m, false)
	}
	g, err := generation.Read(ctx, p.Bucket, p.generation.Name, p.founding.Generation)
	if err != nil && !backup.IsDamage(err) {
		return "", fmt.Errorf("cannot tell whether the cluster has hibernated: %w", err)
	}
	return p.Start(ctx, m, err == nil && g.Saved())
}

// StartAfter is Plan.Start for a final snapshot, which has every acknowledged write.
func (w Workflow) StartAfter(ctx context.Context, final *backup.Manifest) (string, error) {
	flush, err := load.InheritedFlush(ctx, w.Bucket, ring.Founding{Snapshot: final.Snapshot}, true)
	if err != nil && !errors.Is(err, backup.ErrKey) {
		return "", fmt.Errorf("cannot check for a delayed flush_all: %w", err)
	}
	return w.passOn(ctx, final, nil, flush, true)
}

// passOn stores the tail of m, which may be nil, with the pending flush. The next generation inherits that as from a
// hibernation. A flush that was stored below cluster version 3 has no era of its own, and cannot be passed on.
func (w Workflow) passOn(
	ctx context.Context, m *backup.Manifest, logs *backup.Tail, flush record.Cutoff, safe bool,
) (string, error) {
	t := backup.Tail{Cluster: m.Cluster, Cut: m.Cut}
	if logs != nil {
		t = *logs
	}
	due := continuous.FormatTime(flush.Due)
	if safe && flush.Next != 0 && flush.Delay != 0 {
		t.Flush = string(flush.Encode())
	} else if flush.Delay != 0 {
		w.Progress.Notef("warning: the recovery cancels a delayed flush_all that is due at %s; send it again if it "+
			"is needed", due)
	}
	if t.Flush == "" && len(t.Logs) == 0 {
		return m.Snapshot, nil
	}
	name, err := backup.PutTail(ctx, w.Bucket, m.Snapshot, "seal"+w.Suffix, t)
	if err != nil {
		return "", fmt.Errorf("cannot store what follows snapshot %s: %w", m.Snapshot, err)
	}
	if t.Flush != "" {
		w.Progress.Notef("the next generation inherits a delayed flush_all that is due at %s", due)
	}
	return name, nil
}
