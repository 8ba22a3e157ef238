package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"gocloud.dev/blob"
)

// condemnedKey is the list of packs that nothing names, and since when that is known.
const condemnedKey = "gc/condemned"

type condemned struct {
	Format int                  `json:"format"`
	Since  map[string]time.Time `json:"since"` // by the pack's key
}

// PruneOptions of Prune.
type PruneOptions struct {
	// Keep is how many complete snapshots of each cluster stay, the newest; at least 1. A cluster that was lost and founded anew must not push
	// out what it is to be restored from.
	Keep int
	// Forget is the id of a cluster none of whose complete snapshots stay, or how it alone begins.
	Forget string
	// Grace is how long a pack that nothing names any more stays, twice over. It must be longer than a snapshot or
	// a restore takes: nobody holds a lock.
	Grace time.Duration
	// DryRun tells what would be done.
	DryRun bool
	// Retention keeps further snapshots by age.
	Retention Retention
	// Dependent, if not nil, prunes the objects that depend on snapshots.
	Dependent Dependent

	// tails are the names of the tails in use, which Prune passes to Dependent. The pointer keeps the type comparable.
	tails *[]string
	// sources are the clusters whose whole log stays; see originSources.
	sources *[]string
}

// Pruned is what Prune did.
type Pruned struct {
	Snapshots []string // removed
	Condemned int      // packs that nothing names, which stay for now
	Packs     int      // deleted
	Bytes     int64    // of those
	// Held lists snapshots that stay beyond Keep because no newer one was read back intact and authentic.
	Held []string
	// Retained lists the complete snapshots that stay, oldest first.
	Retained []Retained
	// Objects and ObjectBytes count what PruneOptions.Dependent deleted.
	Objects     int
	ObjectBytes int64
}

// Prune removes complete snapshots but for the newest of each cluster, those that are pinned, and those that a generation begins with; those that were given up, and packs that nothing has named for the
// grace. It is safe beside snapshots and restores, and beside itself. What cannot be read might name any pack: then nothing is
// removed, and the error names it. A complete snapshot is removed only after its successor has been read back.
// Of an ended generation without snapshots, only the seal stays. While a running generation has no snapshot of its own,
// all snapshots and the log of the cluster that it started from stay.
func Prune(ctx context.Context, b *Bucket, o PruneOptions) (done Pruned, err error) {
	if o.Keep < 1 || o.Grace <= 0 {
		return done, fmt.Errorf("backup: cannot keep %d snapshots with a grace period of %v: both must be positive",
			o.Keep, o.Grace)
	}
	if r := o.Retention; min(r.Hourly, r.Daily, r.Weekly) < 0 {
		return done, fmt.Errorf("backup: cannot keep %d hourly, %d daily and %d weekly snapshots: "+
			"none may be negative", r.Hourly, r.Daily, r.Weekly)
	}
	all, err := outlines(ctx, b)
	if err != nil {
		return done, err
	}
	now := b.Now()
	stays := map[string]bool{}
	has := map[string]bool{} // clusters, complete ones
	for _, s := range all {
		has[s.Cluster] = has[s.Cluster] || s.Complete()
	}
	if o.Forget, err = clusterOf(has, o.Forget); err != nil {
		return done, err
	}
	inUse, sources, registered, err := snapshotsInUse(ctx, b, o, all)
	if err != nil {
		return done, fmt.Errorf("backup: nothing pruned: %w", err)
	}
	// One that is ended each night, and goes on in the morning, would leave as many as are kept each time, for ever.
	heir, err := registered.heirs(ctx, b, has, false)
	if err != nil {
		return done, fmt.Errorf("backup: nothing pruned: %w", err)
	}
	kept := map[string][]string{} // newest first, by cluster or by the generation that inherited its data
	successors := succession{bucket: b, dryRun: o.DryRun, intact: map[PackID]bool{}}
	unreadable := func(id string, err error) error {
		return fmt.Errorf("backup: nothing pruned: snapshot %s cannot be read, so its packs are unknown; "+
			"delete %s%s/ if it is lost: %w", id, snapshotsDir, id, err)
	}
	lineages := map[string][]Begin{} // oldest first
	for _, s := range all {
		if of := cmp.Or(heir[s.Cluster], s.Cluster); s.Complete() && s.Cluster != o.Forget {
			lineages[of] = append(lineages[of], s.Begin)
		}
	}
	aged := map[string]bool{} // kept by age
	for _, snapshots := range lineages {
		o.Retention.selects(snapshots, aged)
	}
	for _, s := range slices.Backward(all) {
		if s.Err != nil && !missing(s.Err) {
			return done, unreadable(s.Snapshot, s.Err)
		}
		of := cmp.Or(heir[s.Cluster], s.Cluster)
		switch {
		case s.Complete() && s.Cluster != o.Forget:
			if len(kept[of]) >= o.Keep {
				if aged[s.Snapshot] || inUse[s.Snapshot] {
					kept[of] = append(kept[of], s.Snapshot) // the closest successor of older ones
					continue
				}
				superseded, err := successors.superseded(ctx, s.Snapshot, kept[of])
				if err != nil {
					return done, fmt.Errorf("backup: nothing pruned: %w", err)
				}
				if superseded {
					continue
				}
				done.Held = append(done.Held, s.Snapshot)
			}
			kept[of] = append(kept[of], s.Snapshot)
			stays[s.Snapshot] = true
		case !s.Complete() && now.Before(s.Expires):
			stays[s.Snapshot], stays[s.Parent] = true, true
		}
	}
	maps.Copy(stays, inUse)
	// A restore or a generation may have begun while successors were read back.
	if slices.ContainsFunc(all, func(s Summary) bool { return !stays[s.Snapshot] && !aged[s.Snapshot] }) {
		if inUse, sources, _, err = snapshotsInUse(ctx, b, o, all); err != nil {
			return done, fmt.Errorf("backup: nothing pruned: %w", err)
		}
		maps.Copy(stays, inUse)
	}
	named := map[string]bool{} // packs
	name := func(entries []Entry) {
		for _, e := range entries {
			for _, p := range e.Packs {
				named[packKey(p.ID)] = true
			}
		}
	}
	for _, s := range all {
		switch {
		case !stays[s.Snapshot] && !aged[s.Snapshot]:
			done.Snapshots = append(done.Snapshots, s.Snapshot)
		case s.Complete():
			m, err := Open(ctx, b, s.Snapshot)
			if missing(err) { // somebody else prunes, too
				continue
			}
			if err != nil {
				return done, unreadable(s.Snapshot, err)
			}
			name(m.Entries)
			done.Retained = append(done.Retained, Retained{m.Begin, stays[s.Snapshot]})
		default:
			err := list(ctx, b, partsDir(s.Snapshot), false, func(o *blob.ListObject) error {
				var p Part
				if err := document(ctx, b, o.Key, &p); err != nil && !errors.Is(err, ErrDamaged) { // damaged: nobody uses it
					return err
				}
				name(p.Entries)
				return nil
			})
			if err != nil {
				return done, err
			}
		}
	}
	if !o.DryRun {
		err := sideBySide(ctx, len(done.Snapshots), func(ctx context.Context, i int) error {
			return remove(ctx, b, done.Snapshots[i])
		})
		if err != nil {
			return done, err
		}
	}
	err = sweep(ctx, b, o, now, named, &done)
	if err == nil && o.Dependent != nil {
		o.tails = new(slices.DeleteFunc(slices.Collect(maps.Keys(inUse)), func(id string) bool { return !IsTail(id) }))
		o.sources = &sources
		done.Objects, done.ObjectBytes, err = o.Dependent.Prune(ctx, b, o, done.Retained)
	}
	if err == nil && !o.DryRun {
		err = registered.prune(ctx, b, now, done.Retained)
	}
	return done, err
}

// snapshotsInUse returns the snapshots that are pinned or that a generation starts from, except those of the cluster
// to forget, and the clusters that are kept whole. It reads the pins first, because a seal releases its pin after it
// is written.
func snapshotsInUse(
	ctx context.Context, b *Bucket, o PruneOptions, all []Summary,
) (inUse map[string]bool, sources []string, registered registry, err error) {
	inUse = map[string]bool{}
	if err := pinned(ctx, b, func(p pin) { inUse[p.Snapshot] = true }); err != nil {
		return nil, nil, nil, err
	}
	if registered, err = listRegistry(ctx, b); err != nil {
		return nil, nil, nil, err
	}
	first, err := registered.beginnings(ctx, b)
	if err == nil {
		sources, err = registered.originSources(ctx, b, all, o.Forget, first)
	}
	if err == nil {
		delete(first, "") // a generation may start with nothing
		err = keepUnavailable(ctx, b, first)
	}
	for id, cluster := range first {
		if cluster != o.Forget {
			inUse[id], inUse[BaseOf(id)] = true, true
		}
	}
	for _, s := range all {
		if s.Complete() && slices.Contains(sources, s.Cluster) {
			inUse[s.Snapshot] = true
		}
	}
	return inUse, sources, registered, err
}

// clusterOf returns the id of has that begins with id, if that is not empty.
func clusterOf(has map[string]bool, id string) (string, error) {
	if id == "" || has[id] {
		return id, nil
	}
	var found []string
	for cluster := range has {
		if strings.HasPrefix(cluster, id) {
			found = append(found, cluster)
		}
	}
	if len(found) != 1 {
		return "", fmt.Errorf("backup: nothing pruned: %d clusters have an ID that starts with %q; "+
			"name exactly one (see kai backup list)", len(found), id)
	}
	return found[0], nil
}

// remove deletes a snapshot, its manifest last. While the manifest exists the snapshot is complete, because its packs
// stay. With BEGIN but no manifest, it would appear to be in progress, and nodes would continue it.
func remove(ctx context.Context, b *Bucket, id string) error {
	keys, err := listKeys(ctx, b, snapshotsDir+id+"/")
	if err != nil {
		return err
	}
	var stages [3][]string
	for _, key := range keys {
		stage := 0
		switch path.Base(key) {
		case "BEGIN": // of one that was given up, it is what the next prune finds
			stage = 1
		case "MANIFEST":
			stage = 2
		}
		stages[stage] = append(stages[stage], key)
	}
	for _, keys := range stages {
		if err := dropAll(ctx, b, smallRequests/readers, keys); err != nil {
			return err
		}
	}
	return nil
}

// dropAll deletes objects in any order, at most limit at a time.
func dropAll(ctx context.Context, b *Bucket, limit int, keys []string) error {
	return inParallel(ctx, limit, len(keys), func(ctx context.Context, i int) error { return drop(ctx, b, keys[i]) })
}

func drop(ctx context.Context, b *Bucket, key string) error {
	err := retry(ctx, func(ctx context.Context) error { return b.Delete(ctx, key) })
	if err != nil && !missing(err) {
		return fmt.Errorf("backup: delete %s: %w", key, err)
	}
	return nil
}

// sweep deletes packs that were condemned a grace ago and that still nothing names, and condemns others.
func sweep(ctx context.Context, b *Bucket, o PruneOptions, now time.Time, named map[string]bool, done *Pruned) error {
	var before condemned
	if err := document(ctx, b, condemnedKey, &before); err != nil && !IsDamage(err) {
		return err
	}
	after := condemned{Format: Format, Since: map[string]time.Time{}}
	var gone []string
	obsolete, err := markedDamaged(ctx, b) // the markers of packs that no longer exist
	if err != nil {
		return err
	}
	err = list(ctx, b, packsDir, false, func(obj *blob.ListObject) error {
		if id, ok := packOf(obj.Key); ok {
			delete(obsolete, id)
		}
		if named[obj.Key] || !strings.HasSuffix(obj.Key, ".kp") || now.Sub(obj.ModTime) < o.Grace {
			return nil
		}
		since, known := before.Since[obj.Key]
		if known && now.Sub(since) >= o.Grace {
			gone = append(gone, obj.Key)
			done.Packs++
			done.Bytes += obj.Size
			return nil
		}
		if !known || since.After(now) {
			since = now
		}
		after.Since[obj.Key] = since
		done.Condemned++
		return nil
	})
	if err != nil || o.DryRun {
		return err
	}
	for id := range obsolete {
		gone = append(gone, damagedDir+id.String())
	}
	if err := dropAll(ctx, b, smallRequests, gone); err != nil {
		return err
	}
	if len(before.Since) == 0 && len(after.Since) == 0 {
		return nil
	}
	return putDocument(ctx, b, condemnedKey, after, false)
}
