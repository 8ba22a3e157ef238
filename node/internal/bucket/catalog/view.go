package catalog

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"gocloud.dev/gcerrors"

	"kai/backup"
	"kai/node/console"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/generation"
)

const (
	// A listing is reused for restFactor times as long as it took, within minAge and maxAge.
	minAge     = 2 * time.Second
	maxAge     = time.Minute
	restFactor = 4

	requestWait    = 2 * time.Second
	refreshTimeout = 5 * time.Minute
	startTimeout   = 20 * time.Second // below the admin port's limit for a response
	maxSnapshots   = 500
)

// ViewOptions configure a View. All functions are required.
type ViewOptions struct {
	// URL is empty for a node without a bucket.
	URL      string
	Interval time.Duration
	// Status is the node's own status. It must not block.
	Status func() console.Status
	// Bucket and Poll are called only once Status reports backups. Poll makes the node look for new snapshots.
	Bucket archive.Opener
	Poll   func()
}

// View shows a node's bucket to the console, and starts snapshots for it. It implements web.BackupManager and is
// safe for concurrent use.
//
// The bucket is read only while somebody asks, by one goroutine, so the cost does not grow with the number of viewers.
// A request waits briefly for a refresh and otherwise gets the previous listing.
type View struct {
	o        ViewOptions
	wake     chan struct{}
	starting chan struct{} // held while a snapshot is requested

	// Only Run uses these. ancestors says of each other cluster in the bucket whether it is an earlier generation.
	timeline  Timeline
	ancestors map[string]bool

	mu      sync.Mutex
	listing listing
	failure error
	expires time.Time
	changes int           // counts the snapshots started here, which outdate a refresh in progress
	done    chan struct{} // closed when the requested refresh ends; nil if none is requested
}

// listing is one complete reading of the bucket. It is never modified.
type listing struct {
	at        time.Time
	snapshots []console.Snapshot
	omitted   int
	windows   []console.RestoreWindow
	verify    *console.Verify
	drill     *console.Drill
}

// NewView returns a View. The caller runs it.
func NewView(o ViewOptions) *View {
	return &View{o: o, wake: make(chan struct{}, 1), starting: make(chan struct{}, 1)}
}

// Run refreshes the listing on demand until ctx ends. It always returns nil.
func (v *View) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-v.wake:
			v.refresh(ctx)
		}
	}
}

func (v *View) refresh(ctx context.Context) {
	v.mu.Lock()
	began, changes := time.Now(), v.changes
	v.mu.Unlock()
	fresh, err := v.read(ctx)
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.failure = err; err == nil {
		v.listing = fresh
	}
	if changes == v.changes {
		v.expires = time.Now().Add(min(max(restFactor*time.Since(began), minAge), maxAge))
	}
	close(v.done)
	v.done = nil
}

func (v *View) read(ctx context.Context) (l listing, err error) {
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	b, err := v.o.Bucket(ctx)
	if err != nil {
		return l, err
	}
	b = b.Unlimited() // a snapshot may have used up the rate limits for minutes
	st := v.o.Status()
	infos, err := v.timeline.Refresh(ctx, b, st.Cluster.ID, recoveryPoint(st.Backup))
	if err != nil {
		return l, err
	}
	if err := v.findAncestors(ctx, b, st.Cluster.ID, infos); err != nil {
		return l, err
	}
	l = v.describe(infos, st.Backup)
	// An unreadable result is left out, so that it does not hide the snapshots. The archiver reports it for a drill.
	if verified, _ := backup.LastVerified(ctx, b); verified != nil {
		l.verify = &console.Verify{
			At: verified.At, OK: verified.Error == "", Snapshot: v.clean(verified.Snapshot),
			ReadData: verified.ReadData, Records: verified.Records, Error: v.clean(verified.Error),
		}
	}
	if d, _ := backup.LastDrill(ctx, b); d != nil {
		l.drill = archive.DescribeDrill(d)
		l.drill.Error = v.clean(d.Error)
	}
	return l, ctx.Err()
}

// findAncestors reads the registry only if a snapshot of an unknown cluster has appeared.
func (v *View) findAncestors(ctx context.Context, b *backup.Bucket, own string, infos []Info) error {
	others, unknown := map[string]bool{}, false
	for _, s := range infos {
		if s.Cluster != own && s.Cluster != "" {
			_, known := v.ancestors[s.Cluster]
			others[s.Cluster], unknown = true, unknown || !known
		}
	}
	if !unknown {
		return nil
	}
	heirs, err := generation.Successors(ctx, b, others)
	if err != nil {
		return fmt.Errorf("cannot read the cluster's earlier generations: %w", err)
	}
	for cluster := range others {
		others[cluster] = heirs[cluster] == own
	}
	v.ancestors = others
	return nil
}

func recoveryPoint(b *console.Backup) time.Time {
	if b.RecoveryPoint == nil {
		return time.Time{}
	}
	return *b.RecoveryPoint
}

// current returns the listing and the error of the last refresh, after waiting briefly for one that is due.
func (v *View) current(ctx context.Context) (listing, error) {
	v.mu.Lock()
	if v.done == nil && !time.Now().Before(v.expires) {
		v.done = make(chan struct{})
		v.wake <- struct{}{} // has room, because no other refresh is requested
	}
	done := v.done
	v.mu.Unlock()
	if done != nil {
		select {
		case <-done:
		case <-ctx.Done():
		case <-time.After(requestWait):
		}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.listing, v.failure
}

var (
	errNoBucket = errors.New("this node takes no snapshots: set KAI_BACKUP_URL on all nodes")
	errNotOpen  = errors.New("this node has not joined a cluster or is still loading its data: see kai status")
)

// unavailable explains why the node cannot use a bucket, or returns nil.
func (v *View) unavailable(st console.Status) error {
	switch {
	case v.o.URL == "":
		return errNoBucket
	case st.Backup == nil:
		return errNotOpen
	}
	return nil
}

// Backups implements web.BackupManager.
func (v *View) Backups(ctx context.Context) console.Backups {
	st := v.o.Status()
	b := console.Backups{
		NodeID: st.NodeID, State: console.BucketLoading, URL: publicURL(v.o.URL), Cluster: st.Cluster.ID,
		Snapshots: []console.Snapshot{}, Windows: []console.RestoreWindow{},
	}
	if err := v.unavailable(st); err != nil {
		if b.Error = err.Error(); errors.Is(err, errNoBucket) {
			b.State = console.BucketNone
		}
		return b
	}
	l, err := v.current(ctx)
	switch {
	case err != nil:
		b.State = console.BucketUnreachable
		b.Error = v.clean(err.Error()) + "; check KAI_BACKUP_URL, and the node's credentials and network"
	case l.at.IsZero():
		b.Error = "the node is reading the bucket"
	default:
		b.State = console.BucketOK
	}
	b.Listed, b.Omitted, b.Verify, b.Drill = l.at, l.omitted, l.verify, l.drill
	b.Snapshots, b.Windows = append(b.Snapshots, l.snapshots...), append(b.Windows, l.windows...)
	b.ContinuousSeconds, b.RecoveryPoint = st.Backup.ContinuousSeconds, recoveryPoint(st.Backup)
	b.Encrypted, b.LastError = st.Backup.Key != "", v.clean(st.Backup.LastError)
	if b.IntervalSeconds = v.o.Interval.Seconds(); v.o.Interval > 0 {
		b.Next = archive.Slot(st.Now, v.o.Interval).Add(v.o.Interval)
	}
	for i := range b.Snapshots {
		if s := &b.Snapshots[i]; s.State == console.SnapshotInProgress && strings.Contains(st.Backup.LastError, s.ID) {
			s.Error = b.LastError
		}
	}
	return b
}

// StartSnapshot implements web.BackupManager.
func (v *View) StartSnapshot(ctx context.Context, confirm string) (console.SnapshotStart, error) {
	st := v.o.Status()
	if err := v.unavailable(st); err != nil {
		return console.SnapshotStart{}, err
	}
	if confirm != st.Cluster.Name {
		return console.SnapshotStart{}, fmt.Errorf("confirm must be this cluster's name, %q", st.Cluster.Name)
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	result, err := v.start(ctx)
	v.mu.Lock()
	v.expires = time.Time{}
	v.changes++
	v.mu.Unlock()
	v.o.Poll()
	if err != nil {
		return result, errors.New("cannot start a snapshot: " + v.clean(err.Error()))
	}
	return result, nil
}

func (v *View) start(ctx context.Context) (result console.SnapshotStart, err error) {
	select {
	case v.starting <- struct{}{}:
		defer func() { <-v.starting }()
	case <-ctx.Done():
		return result, ctx.Err()
	}
	b, err := v.o.Bucket(ctx)
	if err != nil {
		return result, err
	}
	b = b.Unlimited()
	st := v.o.Status()
	if result.Snapshot, err = backup.Pending(ctx, b, st.Cluster.ID, st.Now); err != nil || result.Snapshot != "" {
		return result, err
	}
	if err := CheckTakesSnapshots(ctx, b, st); err != nil {
		return result, err
	}
	result.Snapshot = ManualName()
	err = Announce(ctx, b, NewBegin(b, st, result.Snapshot), archive.Patience)
	if gcerrors.Code(err) == gcerrors.FailedPrecondition { // another request took the name in the same second
		return result, nil
	}
	result.Started = err == nil
	return result, err
}
