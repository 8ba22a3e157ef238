package backupctl

import (
	"context"
	"slices"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/continuous"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/bucket/source"
)

// checkAfterLog judges a point whose time is after the end of its log. That can mean that the nodes were idle, that the
// cluster slept, or that the backups of that time are gone; the last is an error. asleep is true if the generation had
// stopped by then, and the point holds its last state.
func (c Controller) checkAfterLog(ctx context.Context, p *continuous.Point) (asleep bool, err error) {
	all, i, err := generation.Lineage(ctx, c.Bucket, p.Cluster)
	if err != nil || all[i].Generation == 0 {
		return false, err
	}
	seal, err := generation.SealOf(ctx, c.Bucket, all[i].Name, all[i].Generation)
	if err != nil {
		return false, err
	}
	if i+1 < len(all) && mayHaveFollowed(all[i], all[i+1], seal, p.Time) {
		return false, errTimeIsGone(p)
	}
	if seal == nil {
		return false, nil
	}
	if !seal.Lost {
		if asleep, err = c.holdsLastState(ctx, p, seal.Snapshot); asleep || err != nil {
			return asleep, err
		}
	}
	if p.Base.Cluster == p.Cluster {
		return false, nil
	}
	// The tail that the generation started from may have outlasted its own log.
	logged := false
	err = backup.WalkLog(ctx, c.Bucket, p.Cluster, time.Time{}, func(backup.LogObject) bool {
		logged = true
		return false
	})
	if err == nil && !logged {
		err = errTimeIsGone(p)
	}
	return false, err
}

// mayHaveFollowed reports whether a generation after g may have served by t. next is the first later one that is still
// registered. If those in between are pruned, only the seal of g says how long it was the newest.
func mayHaveFollowed(g, next backup.Founded, seal *backup.Sealed, t time.Time) bool {
	if next.Generation == g.Generation+1 {
		return !t.Before(next.At)
	}
	return seal == nil || t.After(seal.At)
}

// holdsLastState reports whether p holds the snapshot or tail with which its generation has ended.
func (c Controller) holdsLastState(ctx context.Context, p *continuous.Point, end string) (bool, error) {
	final := p.Base.Cluster == p.Cluster && p.Base.Snapshot == backup.BaseOf(end)
	t, err := source.OpenTail(ctx, c.Bucket, end)
	if t != nil {
		err = t.CheckPresent(ctx, c.Bucket)
	}
	switch {
	case backup.IsDamage(err):
		return false, nil
	case err != nil:
		return false, err
	case t == nil || len(t.Logs) == 0: // a tail without logs only passes a delayed flush on
		return final, nil
	}
	closed := slices.ContainsFunc(t.Logs, func(l backup.TailLog) bool { return l.Cluster == p.Cluster })
	if !closed || p.Gap != nil || p.Time.Before(t.Cut) {
		return false, nil
	}
	p.EnterEra(t.Era(p.Cluster))
	return true, nil
}

func errTimeIsGone(p *continuous.Point) error {
	return usagef("cannot restore to %s: snapshot %s and its log end at %s, and the cluster has run since; "+
		"the backups of that time are pruned or follow another snapshot: see kai backup list for the restorable window",
		continuous.FormatTime(p.Time), p.Base.Snapshot, continuous.FormatTime(p.End))
}
