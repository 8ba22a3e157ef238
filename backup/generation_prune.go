package backup

import (
	"context"
	"path"
	"slices"
	"time"

	"gocloud.dev/blob"
)

// historyAge is how long an object below clustersDir stays at least.
const historyAge = 7 * 24 * time.Hour

// prune deletes the records of generations and hibernations that none of the retained snapshots needs.
func (r registry) prune(ctx context.Context, b *Bucket, now time.Time, retained []Retained) error {
	clusters, snapshots := map[string]bool{}, map[string]bool{}
	for _, s := range retained {
		clusters[s.Cluster], snapshots[s.Snapshot] = true, true
	}
	old := func(o *blob.ListObject) bool { return o != nil && now.Sub(o.ModTime) >= historyAge }
	for _, all := range r {
		err := inParallel(ctx, smallRequests, len(all), func(ctx context.Context, i int) (err error) {
			g := all[i]
			obsolete := g.earlierHibernations()
			switch {
			case i+2 >= len(all): // the newest two stay whole
			case old(g.sealed):
				obsolete, err = g.obsolete(ctx, b, clusters, snapshots)
			case g.sealed == nil && g.founded == nil: // an interrupted prune has left the rest
				obsolete = append(slices.Clone(g.hibernations), g.locked)
			}
			for _, o := range obsolete {
				if o != nil && o == g.founded && !old(o) {
					break // a delayed node has just registered again; the seal still overrules that
				}
				if err == nil && old(o) {
					err = drop(ctx, b, o.Key)
				}
			}
			return ignoreLost(err)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// earlierHibernations returns the objects of all hibernations but the newest, which is the only one that nodes read.
func (g *storedGeneration) earlierHibernations() []*blob.ListObject {
	return slices.DeleteFunc(slices.Clone(g.hibernations), func(o *blob.ListObject) bool {
		return path.Dir(o.Key) == path.Dir(g.hibernations[len(g.hibernations)-1].Key)
	})
}

// obsolete returns the objects of an ended generation that can be deleted, in the order in which they must be. Some may
// be nil.
func (g *storedGeneration) obsolete(
	ctx context.Context, b *Bucket, clusters, snapshots map[string]bool,
) ([]*blob.ListObject, error) {
	if g.founded == nil && g.locked == nil {
		return g.hibernations, nil
	}
	end, err := g.end(ctx, b)
	if err != nil || clusters[end.Cluster] {
		return g.earlierHibernations(), err
	}
	start, err := g.start(ctx, b)
	if err != nil {
		return nil, err
	}
	// As long as the generation could be loaded again, its registration keeps a delayed node from
	// bootstrapping it a second time.
	startedEmpty := g.number == 1 || start.Format != 0 && start.Snapshot == "" // Format is 0 without a registration
	loadable := startedEmpty || snapshots[BaseOf(start.Snapshot)]
	locked, err := g.endedLocked(ctx, b, end)
	switch rest := append(slices.Clone(g.hibernations), g.locked); {
	case err != nil:
		return nil, err
	case locked && (snapshots[BaseOf(end.Snapshot)] || loadable && g.number > 1):
		return g.earlierHibernations(), nil // the rest goes together with the seal
	case loadable || end.givesUpData(): // the history of the data must still show where it was given up
		return rest, nil
	case locked:
		return append([]*blob.ListObject{g.founded, g.sealed}, rest...), nil
	default:
		return append(rest, g.founded), nil
	}
}

// endedLocked reports whether a generation has ended with the hibernation that MarkLocked has recorded.
func (g *storedGeneration) endedLocked(ctx context.Context, b *Bucket, end Sealed) (bool, error) {
	last := g.hibernationObject(enteredName)
	if g.locked == nil || last == nil || !end.Hibernated || end.Lost {
		return false, nil
	}
	var l lockedDisks
	err := document(ctx, b, g.locked.Key, &l)
	return l.Cluster == end.Cluster && path.Base(path.Dir(last.Key)) == hibernationName(l.Hibernation), err
}

// ignoreLost returns nil if err says that an object is missing or damaged, and otherwise err.
func ignoreLost(err error) error {
	if unread(err) {
		return err
	}
	return nil
}
