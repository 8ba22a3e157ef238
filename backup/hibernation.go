package backup

import (
	"context"
	"fmt"
	"path"
	"strconv"
	"time"

	"gocloud.dev/blob"
	"gocloud.dev/gcerrors"
)

// The hibernations of a generation are numbered from 1. Each has up to three objects, written conditionally:
//
//	clusters/<name>/<generation>/hibernations/<number>/ENTERED   the snapshot or Tail with every acknowledged write
//	clusters/<name>/<generation>/hibernations/<number>/SNAPSHOT  a snapshot that has followed the Tail and replaces it
//	clusters/<name>/<generation>/hibernations/<number>/RESUMED   who continues: the old disks or empty nodes
//
// The old disks may write RESUMED first, which cancels an attempt and voids a later ENTERED. The next number is used
// only after they have resumed, so at most one hibernation is undecided. One more object is overwritten:
//
//	clusters/<name>/<generation>/LOCKED   the last hibernation whose disks do not depend on the seal; see MarkLocked
const (
	hibernationsDir = "hibernations/"
	enteredName     = "ENTERED"
	snapshotName    = "SNAPSHOT"
	resumedName     = "RESUMED"
	lockedName      = "LOCKED"

	byDisks      = "disks"
	byEmptyNodes = "empty nodes"
)

type entered struct {
	Format   int       `json:"format"`
	Cluster  string    `json:"cluster"`
	Snapshot string    `json:"snapshot"`
	At       time.Time `json:"at"`
}

type resumed struct {
	Format int       `json:"format"`
	By     string    `json:"by"`
	At     time.Time `json:"at"`
}

type lockedDisks struct {
	Format      int    `json:"format"`
	Cluster     string `json:"cluster"`
	Hibernation uint32 `json:"hibernation"`
}

// Hibernation is the first hibernation of a generation from which its own nodes have not resumed.
type Hibernation struct {
	// Number is at least 1. The generation's nodes have resumed from all lower numbers.
	Number uint32
	// Snapshot holds every acknowledged write. It is empty unless the hibernation is complete. It may name a Tail,
	// which a snapshot can replace later.
	Snapshot string
	// TakenOver is true if empty nodes have won the right to resume. The generation must never serve again.
	TakenOver bool
}

// Generation identifies one generation of a cluster name.
type Generation struct {
	Name    string
	Number  uint32
	Cluster string // ID
}

func (g Generation) hibernationKey(number uint32, what string) string {
	return generationKey(g.Name, g.Number, hibernationsDir+hibernationName(number)+"/"+what)
}

func hibernationName(number uint32) string { return fmt.Sprintf("%08d", number) }

// Hibernation returns the generation's current hibernation. Usually nothing is stored for it yet.
func (g Generation) Hibernation(ctx context.Context, b *Bucket) (Hibernation, error) {
	h, author, err := g.readHibernation(ctx, b, 0)
	if err != nil {
		return h, err
	}
	return g.ownHibernation(h, author)
}

// readHibernation also returns the cluster that has completed the hibernation, if one has. claimed is 0, or a
// hibernation that is known to have a claim, which is then read beside the listing.
func (g Generation) readHibernation(
	ctx context.Context, b *Bucket, claimed uint32,
) (h Hibernation, author string, err error) {
	var newest uint32
	var listed error
	together(
		func() { newest, listed = g.newestHibernation(ctx, b) },
		func() {
			if claimed > 0 {
				h, author, err = g.readBegun(ctx, b, claimed)
			}
		},
	)
	switch {
	case listed != nil || newest == 0:
		return Hibernation{Number: 1}, "", listed
	case newest != claimed:
		return g.readBegun(ctx, b, newest)
	}
	return h, author, err
}

// newestHibernation returns the highest number that has any object, or 0.
func (g Generation) newestHibernation(ctx context.Context, b *Bucket) (newest uint32, err error) {
	err = list(ctx, b, generationKey(g.Name, g.Number, hibernationsDir), false, func(o *blob.ListObject) error {
		if n, err := strconv.ParseUint(path.Base(path.Dir(o.Key)), 10, 32); err == nil {
			newest = max(newest, uint32(n))
		}
		return nil
	})
	return newest, err
}

// readBegun reads a hibernation of which ENTERED or RESUMED is known to exist. The order of its reads therefore does not
// matter: if RESUMED is missing, or is by empty nodes, ENTERED was there first.
func (g Generation) readBegun(ctx context.Context, b *Bucket, number uint32) (h Hibernation, author string, err error) {
	var (
		claim        resumed
		first, later entered
		errs         [3]error
	)
	together(
		func() { errs[0] = document(ctx, b, g.hibernationKey(number, resumedName), &claim) },
		func() { errs[1] = document(ctx, b, g.hibernationKey(number, enteredName), &first) },
		func() { errs[2] = document(ctx, b, g.hibernationKey(number, snapshotName), &later) },
	)
	switch {
	case errs[0] != nil && !missing(errs[0]):
		return h, "", errs[0]
	case claim.By == byDisks:
		return Hibernation{Number: number + 1}, "", nil
	case errs[1] != nil:
		return h, "", errs[1]
	case !IsTail(first.Snapshot):
	case errs[2] == nil:
		first.Snapshot = later.Snapshot
	case !IsDamage(errs[2]):
		return h, "", errs[2]
	}
	return Hibernation{Number: number, Snapshot: first.Snapshot, TakenOver: claim.By != ""}, first.Cluster, nil
}

// ownHibernation returns h unless another cluster has completed it.
func (g Generation) ownHibernation(h Hibernation, author string) (Hibernation, error) {
	if h.Snapshot != "" && author != g.Cluster {
		return Hibernation{}, fmt.Errorf("backup: cluster %s, not %s, has hibernated under the name %q: "+
			"give each cluster its own bucket, prefix or KAI_CLUSTER", author, g.Cluster, g.Name)
	}
	return h, nil
}

// Hibernate completes a hibernation, unless another node already has. Before the snapshot began, enough nodes to
// block every quorum must have promised durably not to serve until Wake has succeeded for this number. The first
// snapshot replaces a Tail.
func (g Generation) Hibernate(ctx context.Context, b *Bucket, number uint32, snapshot string) error {
	e := entered{formatNaming(snapshot), g.Cluster, snapshot, b.Now()}
	first, err := decideDocument(ctx, b, g.hibernationKey(number, enteredName), e)
	if err != nil || IsTail(snapshot) || !IsTail(first.Snapshot) {
		return err
	}
	return putFirst(ctx, b, g.hibernationKey(number, snapshotName), e)
}

// MarkLocked lets Prune remove the generation's seal if empty nodes take this hibernation over. Enough nodes to block
// every quorum must have stored their suspension in a form that only releases read which call CheckNotPruned before they
// resume.
func (g Generation) MarkLocked(ctx context.Context, b *Bucket, number uint32) error {
	key := generationKey(g.Name, g.Number, lockedName)
	return putDocument(ctx, b, key, lockedDisks{Format, g.Cluster, number}, false)
}

// Wake claims a hibernation for the generation's own nodes. Hibernation tells whether the claim won.
func (g Generation) Wake(ctx context.Context, b *Bucket, number uint32) error {
	return putFirst(ctx, b, g.hibernationKey(number, resumedName), resumed{Format, byDisks, b.Now()})
}

// TakeOver claims a complete hibernation for empty nodes. Hibernation tells whether the claim won. If it did, the
// generation can be sealed with the hibernation's snapshot.
func (g Generation) TakeOver(ctx context.Context, b *Bucket, number uint32) error {
	return putFirst(ctx, b, g.hibernationKey(number, resumedName), resumed{Format, byEmptyNodes, b.Now()})
}

// putFirst writes a document unless the object exists.
func putFirst(ctx context.Context, b *Bucket, key string, v any) error {
	err := putDocument(ctx, b, key, v, true)
	if gcerrors.Code(err) == gcerrors.FailedPrecondition {
		return nil
	}
	return err
}

// CheckResumable returns an error unless b's key opens the snapshot and all its packs are present. It reads no pack.
// The error is ErrDamaged if the snapshot is at fault. For a Tail, it checks the base and the objects of the log.
func CheckResumable(ctx context.Context, b *Bucket, snapshot string) error {
	if IsTail(snapshot) {
		t, err := OpenTail(ctx, b, snapshot)
		if err == nil {
			err = t.CheckPresent(ctx, b)
		}
		if err != nil {
			return err
		}
		snapshot = BaseOf(snapshot)
	}
	m, err := Open(ctx, b, snapshot)
	if missing(err) {
		return fmt.Errorf("snapshot %s is %w: its manifest is missing", snapshot, ErrDamaged)
	} else if err != nil {
		return err
	}
	if _, err := b.reader(m); err != nil {
		return err
	}
	unusable, err := Unusable(ctx, b, m)
	if err == nil && len(unusable) > 0 {
		err = fmt.Errorf("snapshot %s is %w: %d packs are missing or corrupt", snapshot, ErrDamaged, len(unusable))
	}
	return err
}
