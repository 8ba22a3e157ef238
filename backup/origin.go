package backup

import (
	"context"
	"errors"
	"slices"
)

// Origin is the snapshot of an earlier generation that a cluster has loaded. It is the parent of a snapshot that has no
// other. The cluster need not hold exactly its records: they are compared like those of any parent.
//
// The load gives each record the first epoch and era 0. Inherited frames are not rewritten for that. Entry.Inherited
// marks their layers instead, and every reader applies the same change.
type Origin struct {
	// Snapshot is empty if there is no origin.
	Snapshot string
	// SumsComparable reports whether a leaf that has the origin's sum also has its records. Sums cover only keys and
	// ballots, so a flush can make them agree on different records. It is called after Source.Sums.
	SumsComparable func(partition int) bool
}

// openOrigin returns the origin's manifest, or nil if its packs cannot be reused.
func (t *snapshotRun) openOrigin(ctx context.Context) (*Manifest, error) {
	o := t.o
	m, err := Open(ctx, o.Bucket, o.Origin.Snapshot)
	switch {
	case unread(err): // another try is cheaper than a copy of everything
		return nil, err
	case err != nil:
		o.Logger.Warn("cannot read the initial snapshot; uploading all records",
			"snapshot", o.Origin.Snapshot, "error", err)
		return nil, nil
	case m.Leaves != o.Leaves || !t.canInherit(m):
		o.Logger.Info("the initial snapshot has other partitions, another key or no signature; uploading all records",
			"snapshot", m.Snapshot)
		return nil, nil
	}
	suspect, err := DamageNoted(ctx, o.Bucket, m.Snapshot)
	if err != nil {
		return nil, err
	}
	t.begin.Parent, t.fromOrigin, t.o.ReadBack = m.Snapshot, true, o.ReadBack || suspect
	return m, nil
}

// readSuspects reads the origin's packs that m reuses, if a load has met damage by now. A node may load a partition
// after this snapshot began, but it does so before it uploads that partition. Damaged packs are marked.
func (t *snapshotRun) readSuspects(ctx context.Context, m *Manifest) error {
	if !t.fromOrigin {
		return nil
	}
	suspect, err := DamageNoted(ctx, t.o.Bucket, t.begin.Parent)
	if err != nil || !suspect {
		return err
	}
	t.o.ReadBack = true
	reused := m.Packs()
	var packs []Pack
	for p := range t.o.Partitions {
		for _, pack := range t.parent[p].Packs {
			if _, is := reused[pack.ID]; is && !t.intact[pack.ID] && !t.lost[pack.ID] {
				packs = append(packs, pack)
				delete(reused, pack.ID)
			}
		}
	}
	for batch := range slices.Chunk(packs, readers) {
		batch = slices.DeleteFunc(batch, func(p Pack) bool { return !t.needsRead(p) })
		t.scrub(ctx, batch)
		if slices.ContainsFunc(batch, func(p Pack) bool { return !t.intact[p.ID] && !t.lost[p.ID] }) {
			return errors.New("backup: cannot read back the initial snapshot, in which a load found damage")
		}
	}
	return nil
}

func suspectKey(snapshot string) string { return snapshotsDir + snapshot + "/SUSPECT" }

// NoteDamage records that a load of m has met damaged records, if the faults of its Restore say so. A rebuilt partition
// has its old sums, so the next generation then reads each pack of m before it reuses it. Marking the packs instead
// would fail CheckResumable in the middle of the resume.
func NoteDamage(ctx context.Context, b *Bucket, m *Manifest, faults []Fault) error {
	if !slices.ContainsFunc(faults, func(f Fault) bool { return IsDamage(f.Err) && errors.As(f.Err, new(packError)) }) {
		return nil
	}
	note := []byte("A load found damage. Snapshots must read these packs before they reuse them.\n")
	return put(ctx, b.Unlimited(), suspectKey(m.Snapshot), note, false)
}

// DamageNoted reports whether NoteDamage has recorded damage to a snapshot.
func DamageNoted(ctx context.Context, b *Bucket, snapshot string) (bool, error) {
	return exists(ctx, b, suspectKey(snapshot))
}

// inheritedLayers returns Entry.Inherited for a partition that takes over old from its parent's entry e.
func (t *snapshotRun) inheritedLayers(e Entry, old *table) (layers int) {
	if !t.fromOrigin {
		return e.Inherited
	}
	for _, f := range old.frames {
		layers = max(layers, f.layer+1)
	}
	return layers
}

// sumsComparable reports whether equal sums of a partition's leaves here and in the parent mean equal records.
func (t *snapshotRun) sumsComparable(p int) bool {
	return !t.fromOrigin || t.o.Origin.SumsComparable != nil && t.o.Origin.SumsComparable(p)
}

// hasInherited reports whether any frame is of an earlier generation.
func (t *table) hasInherited() bool {
	return slices.ContainsFunc(t.frames, func(f frame) bool { return f.layer < t.inherited })
}
