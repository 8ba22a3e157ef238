package backup

import (
	"context"
	"path"
	"slices"
	"strings"
	"time"

	"gocloud.dev/blob"
)

// historyAge is how long an object below clustersDir stays at least.
const historyAge = 7 * 24 * time.Hour

// registry is a listing of clustersDir, in the order of the keys and so of each name's generations.
type registry []*blob.ListObject

func listRegistry(ctx context.Context, b *Bucket) (all registry, err error) {
	err = list(ctx, b, clustersDir, false, func(o *blob.ListObject) error {
		all = append(all, &blob.ListObject{Key: o.Key, ModTime: o.ModTime}) // without the driver's page
		return nil
	})
	return all, err
}

// storedGeneration is the part of a registry that belongs to one generation.
type storedGeneration struct {
	dir             string
	founded, sealed *blob.ListObject
	hibernations    []*blob.ListObject
}

// generations returns the generations of each name, oldest first.
func (r registry) generations() map[string][]*storedGeneration {
	byName := map[string][]*storedGeneration{}
	for _, o := range r {
		parts := strings.SplitN(strings.TrimPrefix(o.Key, clustersDir), "/", 3)
		if len(parts) < 3 {
			continue
		}
		name, what := parts[0], parts[2]
		dir, all := strings.TrimSuffix(o.Key, what), byName[name]
		if len(all) == 0 || all[len(all)-1].dir != dir {
			all = append(all, &storedGeneration{dir: dir})
			byName[name] = all
		}
		switch g := all[len(all)-1]; {
		case what == "FOUNDED":
			g.founded = o
		case what == "SEALED":
			g.sealed = o
		case strings.HasPrefix(what, hibernationsDir):
			g.hibernations = append(g.hibernations, o)
		}
	}
	return byName
}

// prune deletes the records of generations and hibernations that none of the retained snapshots needs. It never
// deletes a seal, from which a node of any release learns that its generation has ended.
func (r registry) prune(ctx context.Context, b *Bucket, now time.Time, retained []Retained) error {
	clusters, snapshots := map[string]bool{}, map[string]bool{}
	for _, s := range retained {
		clusters[s.Cluster], snapshots[s.Snapshot] = true, true
	}
	old := func(o *blob.ListObject) bool { return o != nil && now.Sub(o.ModTime) >= historyAge }
	for _, all := range r.generations() {
		err := sideBySide(ctx, len(all), func(ctx context.Context, i int) (err error) {
			g := all[i]
			obsolete := g.earlierHibernations()
			if i+2 < len(all) && old(g.sealed) { // the newest two stay whole
				if obsolete, err = g.obsolete(ctx, b, all[:i], clusters, snapshots); err != nil {
					return err
				}
			}
			for _, o := range obsolete {
				if old(o) {
					if err := drop(ctx, b, o.Key); err != nil {
						return err
					}
				}
			}
			return nil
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

// obsolete returns the objects of an ended generation that can be deleted, given the generations before it.
func (g *storedGeneration) obsolete(
	ctx context.Context, b *Bucket, before []*storedGeneration, clusters, snapshots map[string]bool,
) ([]*blob.ListObject, error) {
	if g.founded == nil {
		return g.hibernations, nil
	}
	var end, start Sealed
	if err := document(ctx, b, g.sealed.Key, &end); err != nil || clusters[end.Cluster] {
		return g.earlierHibernations(), ifUnread(err)
	}
	if last := len(before) - 1; last >= 0 && before[last].sealed != nil {
		if err := document(ctx, b, before[last].sealed.Key, &start); err != nil {
			return g.hibernations, ifUnread(err)
		}
	}
	// A loss separates the snapshots before it from those after it; see Heirs. And as long as the generation could
	// be loaded again, its registration keeps a delayed node of an earlier release from bootstrapping it a second time.
	if end.Lost || start.Snapshot == "" || snapshots[BaseOf(start.Snapshot)] {
		return g.hibernations, nil
	}
	return append(slices.Clone(g.hibernations), g.founded), nil
}

// ifUnread returns err unless it says that an object is missing or damaged.
func ifUnread(err error) error {
	if unread(err) {
		return err
	}
	return nil
}
