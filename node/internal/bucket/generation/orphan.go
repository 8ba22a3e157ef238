package generation

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
)

// errNoRegistration means that a generation has other records, but neither a registration nor a seal.
var errNoRegistration = errors.New("it has no registration")

// OrphanError means that the bucket's newest data belongs to a cluster whose registration is missing. A new generation
// would start without that data. Snapshots and logs do not record a name, so such data counts for every name.
type OrphanError struct {
	orphan backup.Orphan
	// state has the number that the orphan has had or, if no record tells that, the first one that is free.
	state State
	// previous is the seal that the orphan has started from, if that is known.
	previous *backup.Sealed
	// fallback is the newest snapshot of any orphan, or else the one in the newest seal.
	fallback string
}

// NewestWithData is Newest for a caller that is about to begin or to end a generation. Unless a cluster holds the name,
// it also looks for data that is newer than the records, and reports that with an *OrphanError.
func NewestWithData(ctx context.Context, b *backup.Bucket, name string) (State, error) {
	s, err := Newest(ctx, b, name)
	return s, s.checkOrphans(ctx, err)
}

// checkOrphans takes the results of Newest. It returns readErr if there is no orphan.
func (s State) checkOrphans(ctx context.Context, readErr error) error {
	e := new(OrphanError)
	switch {
	case errors.Is(readErr, errNoRegistration):
		previous, err := SealOf(ctx, s.bucket, s.Name, s.Number-1)
		if err != nil {
			return err
		}
		e.state, e.previous = s, previous
	case readErr != nil || s.Phase != Absent && s.Phase != Sealed:
		return readErr
	default:
		e.state, e.previous = s.Next(), s.Seal
	}
	var since time.Time
	if e.previous != nil { // the seal has passed all earlier data on, or has given it up
		since, e.fallback = e.previous.At, backup.BaseOf(e.previous.Snapshot)
	}
	orphans, err := backup.Orphans(ctx, s.bucket, since)
	if err != nil {
		return fmt.Errorf("cannot check for backups without a registration: %w", err)
	}
	if len(orphans) == 0 {
		return readErr
	}
	for _, o := range orphans {
		e.orphan = o
		if o.Cluster != "" {
			e.fallback = cmp.Or(o.Snapshot, e.fallback)
		}
	}
	if len(orphans) > 1 {
		e.previous = nil
	}
	return e
}

// HasBase reports whether it is known which snapshot the orphan's log extends.
func (e *OrphanError) HasBase() bool {
	return e.orphan.Cluster != "" && (e.orphan.Snapshot != "" || e.previous != nil && e.previous.Snapshot != "")
}

func (e *OrphanError) Error() string {
	name := e.state.Name
	var fix string
	switch {
	case e.HasBase():
		fix = "continue from these backups with: kai backup seal --lost --confirm " + name
	case e.fallback != "":
		fix = fmt.Sprintf("restore the bucket's clusters/ directory, which tells what the newest log extends, or "+
			"give that log up with: kai backup seal --lost %s --confirm %s", e.fallback, name)
	default:
		fix = "restore the missing objects from the bucket's old versions, because no readable snapshot is left"
	}
	return fmt.Sprintf("the bucket has backups of cluster %s but not its registration, and no cluster starts without "+
		"that data; check for a rule that expires objects, and give a separate cluster its own prefix in "+
		"KAI_BACKUP_URL. If the old nodes or their disks exist, start them and run kai backup register --confirm %s "+
		"against one. Otherwise %s", cmp.Or(e.orphan.Cluster, "(unknown)"), name, fix)
}

// Registration returns a substitute for the orphan's registration. It lists no nodes, and serves only to end the
// generation.
func (e *OrphanError) Registration(ctx context.Context) (*backup.Founded, error) {
	if e.orphan.Cluster == "" || e.fallback == "" {
		return nil, e
	}
	s, at := e.state, e.orphan.First
	snapshot := backup.Summarize(ctx, s.bucket, e.fallback)
	if snapshot.Partitions == 0 {
		return nil, fmt.Errorf("cannot read snapshot %s: %w", e.fallback, cmp.Or(snapshot.Err, backup.ErrDamaged))
	}
	f := ring.Founding{
		ClusterID: e.orphan.Cluster, Generation: s.Number, Name: s.Name, Partitions: snapshot.Partitions, Claimed: true,
	}
	if e.previous != nil {
		f.Snapshot, at = e.previous.Snapshot, e.previous.At
	}
	document, err := json.Marshal(f)
	return &backup.Founded{Name: s.Name, Generation: s.Number, Cluster: f.ClusterID, At: at, Founding: document}, err
}

// Register stores the result of Registration. The caller has checked that none of the orphan's nodes is running.
func (e *OrphanError) Register(ctx context.Context, f *backup.Founded) error {
	holder, err := backup.Found(ctx, e.state.bucket, *f)
	if err == nil && holder.Cluster != f.Cluster {
		err = fmt.Errorf("cluster %s has just been registered as generation %d: check who else uses the bucket",
			holder.Cluster, f.Generation)
	}
	return err
}
