package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"gocloud.dev/blob"
)

// State is the stage that a snapshot has reached.
type State int

// The states of a snapshot.
const (
	Absent State = iota
	InProgress
	Complete
	Unavailable // expired or unreadable; its name remains taken
)

// Listed is a snapshot in a Catalog.
type Listed struct {
	Begin
	State  State
	Signed bool // with the bucket's key
}

// Catalog tracks the snapshots in a bucket. It reads each manifest once and, unlike Begun, notices when snapshots
// disappear. The zero value is empty. It is not safe for concurrent use.
type Catalog struct {
	// Cluster, unless empty, spares the manifests of other clusters, except that of its Origin. Their snapshots are
	// Unavailable.
	Cluster, Origin string

	byName map[string]Listed
}

// Refresh lists the bucket again.
func (c *Catalog) Refresh(ctx context.Context, b *Bucket) error {
	if c.byName == nil {
		c.byName = map[string]Listed{}
	}
	ids, err := Names(ctx, b)
	if err != nil {
		return err
	}
	all := make([]Listed, len(ids))
	err = inParallel(ctx, 2*readers, len(ids), func(ctx context.Context, i int) error {
		if all[i] = c.byName[ids[i]]; all[i].State != Absent && all[i].State != InProgress {
			return nil
		}
		spared := c.Cluster != "" && ids[i] != BaseOf(c.Origin)
		if all[i].State == Absent && spared && isForeign(ctx, b, ids[i], c.Cluster) {
			all[i].State = Unavailable
			return nil
		}
		s, err := inspect(ctx, b, ids[i])
		if err == nil {
			all[i] = s
		}
		return err
	})
	if err == nil {
		clear(c.byName)
	}
	for i, id := range ids {
		if err == nil || all[i].State != Absent { // after a failure, keep what was read
			c.byName[id] = all[i]
		}
	}
	return err
}

// isForeign reports whether a snapshot's BEGIN, which is much smaller than its manifest, names another cluster. If it
// cannot be read, the manifest must tell.
func isForeign(ctx context.Context, b *Bucket, id, cluster string) bool {
	var begin Begin
	return document(ctx, b, beginKey(id), &begin) == nil && begin.Cluster != cluster
}

func inspect(ctx context.Context, b *Bucket, id string) (s Listed, err error) {
	m, err := Open(ctx, b, id)
	if err == nil {
		return Listed{m.Begin, Complete, b.Signed(m)}, nil
	}
	if missing(err) {
		err = document(ctx, b, beginKey(id), &s.Begin)
	}
	switch {
	case missing(err):
		return Listed{}, nil
	case err != nil && !errors.Is(err, ErrDamaged):
		return s, err
	case err != nil || s.Snapshot != id || b.Now().After(s.Expires):
		return Listed{State: Unavailable}, nil
	}
	s.State = InProgress
	return s, nil
}

// Forget makes the next Refresh read a snapshot again.
func (c *Catalog) Forget(id string) { delete(c.byName, id) }

// State returns the state of a snapshot as of the last Refresh.
func (c *Catalog) State(id string) State { return c.byName[id].State }

// Select returns a cluster's snapshots in a state, oldest first.
func (c *Catalog) Select(cluster string, state State) (all []Listed) {
	for _, s := range c.byName {
		if s.Cluster == cluster && s.State == state {
			all = append(all, s)
		}
	}
	slices.SortFunc(all, func(a, b Listed) int { return a.compare(b.Begin) })
	return all
}

// Sources is PlanSources for the latest point of c.Cluster, among the snapshots that are complete. The manifest of the
// result has no entries.
func (c *Catalog) Sources() Sources {
	var all []Summary
	for _, s := range c.byName {
		if s.State == Complete {
			all = append(all, Summary{Begin: s.Begin, Manifest: &Manifest{Begin: s.Begin}})
		}
	}
	slices.SortFunc(all, Summary.compare)
	s, _ := planSources(all, Founded{Cluster: c.Cluster}, c.Origin, time.Time{}) // none of them is unreadable
	return s
}

// IsComplete reports whether a snapshot has a manifest, without reading it.
func IsComplete(ctx context.Context, b *Bucket, id string) (bool, error) {
	return exists(ctx, b, manifestKey(id))
}

func exists(ctx context.Context, b *Bucket, key string) (bool, error) {
	_, err := stat(ctx, b, key)
	if err != nil && !missing(err) {
		return false, fmt.Errorf("backup: stat %s: %w", key, err)
	}
	return err == nil, nil
}

// Acknowledge shows whoever waits for a snapshot that node is running, by writing a part without partitions.
func Acknowledge(ctx context.Context, b *Bucket, id, node string) error {
	empty := Part{Format: Format, Snapshot: id, Node: node}
	return putDocument(ctx, b.Unlimited(), partsDir(id)+node+"-0", empty, false) // other parts are numbered from 1
}

// Abandon removes a snapshot that is not complete. It never deletes a manifest, so a snapshot that is completed
// at the same moment stays restorable.
func Abandon(ctx context.Context, b *Bucket, id string) error {
	if complete, err := IsComplete(ctx, b, id); err != nil || complete {
		return err
	}
	if err := drop(ctx, b, beginKey(id)); err != nil {
		return err
	}
	return list(ctx, b, partsDir(id), false, func(o *blob.ListObject) error { return drop(ctx, b, o.Key) })
}
