// Package continuous implements continuous backup. A Log uploads the chosen states of the keys that changed, with a
// watermark for each partition. A Point combines those objects with a snapshot. DESIGN.md has the safety argument.
package continuous

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
)

const (
	// Heartbeat is the time between the objects of an idle node, and between its audits.
	Heartbeat = 5 * time.Minute
	// takeoverIntervals is how long a partition must stall before the next member uploads it.
	takeoverIntervals = 6
)

// Coordinator reads chosen states. *quorum.Coordinator implements it.
type Coordinator interface {
	ChosenStates(p ring.Partition, keys [][]byte, buffer []byte) (states [][]byte, _ []byte)
	ChosenState(key []byte) (enc []byte, ok bool)
	Renew(key []byte) bool
}

// Options configure a Log. Functions must be safe for concurrent use.
type Options struct {
	Self       ring.NodeID
	Cluster    string
	Partitions int
	Quorum     ring.Quorum
	// Origin names the snapshot or tail that the cluster was bootstrapped from, if any.
	Origin string

	Interval time.Duration
	// Timeout bounds a poll of another node.
	Timeout time.Duration
	// Skew bounds the difference between clocks. Margin also includes the time from a proposal to its acknowledgement.
	Skew, Margin time.Duration

	Journal       *Journal
	Coordinator   Coordinator
	Configuration func(ring.Partition) ring.Configuration
	Voting        func() bool
	// Scan lists the local records of a partition in key order. It may omit their values.
	Scan func(p ring.Partition, after []byte, fn func(key, head []byte) error) error
	// Get appends a local record to dst, like store.Store.Get.
	Get   func(dst []byte, p ring.Partition, hash uint64, key []byte) (enc []byte, found bool, err error)
	Peers cluster.Peers
	// Nodes returns the nodes to tell about new watermarks.
	Nodes func() []ring.NodeID

	Bucket func(context.Context) (*backup.Bucket, error)
	// URL is that of Bucket. Nodes with different ones do not rely on each other's receipts.
	URL string
	// RequireSnapshot asks for a snapshot after a gap in the log, without blocking.
	RequireSnapshot func(gapEnd time.Time)
	// Newest returns the cut of the cluster's newest usable snapshot, or the zero time.
	Newest func() time.Time
	// Enabled reports whether the cluster has not ended.
	Enabled func() bool
	Logger  *slog.Logger

	// The remaining fields are optional.

	// Wall is the log's time, which must not go back. Clock is what the nodes' clocks show; the default is Wall.
	Wall, Clock func() time.Time
	Heartbeat   time.Duration
	// RememberedCut is the cut of the newest snapshot up to which an earlier process may have purged tombstones.
	RememberedCut time.Time
	// FlushDue returns the due time of the latest delayed flush, or the zero time.
	FlushDue func() time.Time
	// GiveWay paces the scans of a catch-up. It waits until so many bytes of work are due, or ctx ends.
	GiveWay func(ctx context.Context, bytes int)
	// ObjectBytes is the size, before compression, at which a round starts another object. MaxValueBytes limits the
	// number of concurrent reads, so that their values take about as much memory.
	ObjectBytes, MaxValueBytes int
}

// Log is one node's part in continuous backup. Its methods are safe for concurrent use.
type Log struct {
	o        Options
	scans    chan struct{}
	reads    chan struct{}
	warning  rate.Sometimes
	origin   atomic.Int64 // cut of Options.Origin, once it is known
	counters struct{ objects, bytes, records, scans, failures atomic.Uint64 }

	location   [sha256.Size]byte // digest of Options.URL
	unverified chan struct{}     // wakes runVerifier

	// stop ends stopped, and with it Run.
	stopped context.Context
	stop    context.CancelFunc

	mu         sync.Mutex
	marks      []mark
	advanced   []time.Time // when each mark last did
	changed    bool        // some node has uploaded records since this one's last round
	verified   []verification
	founder    bool      // this process has served since its cluster began, so no log precedes it
	nextSample time.Time // see sample
	problem    string    // of the last round
	gap        string    // the problem of the last verification
	objectTime time.Time // of the last object
	doubt      doubt
	prover     prover

	// Only the holder of closeLock uses these.
	closeLock   *semaphore.Weighted
	closer      *closer        // of the last Close
	closed      map[int]uint32 // the hibernation for which this node has uploaded each partition
	proofFailed bool

	// Only the holder of stepping, or one of its rounds under that round's lock, uses the rest.
	stepping      *semaphore.Weighted
	uploaded      time.Time          // when the last watermarks were uploaded
	written       []backup.LogObject // since the newest snapshot
	audited       time.Time
	auditNext     string // the name of one of written
	originChecked bool
	baselessSince time.Time
	lost          map[ring.Partition]bool // to be uploaded again from the newest snapshot on
}

// New returns a Log. It starts nothing.
func New(o Options) *Log {
	if o.Wall == nil {
		o.Wall = time.Now
	}
	if o.Clock == nil {
		o.Clock = o.Wall
	}
	o.Heartbeat, o.ObjectBytes = cmp.Or(o.Heartbeat, Heartbeat), cmp.Or(o.ObjectBytes, ObjectBytes)
	stopped, stop := context.WithCancel(context.Background())
	l := &Log{
		stopped: stopped, stop: stop, reads: make(chan struct{}, maxReads),
		stepping: semaphore.NewWeighted(1), closeLock: semaphore.NewWeighted(1),
		o: o, scans: make(chan struct{}, maxScans), warning: rate.Sometimes{Interval: time.Minute},
		marks: make([]mark, o.Partitions), advanced: slices.Repeat([]time.Time{time.Now()}, o.Partitions),
		audited: time.Now(), lost: map[ring.Partition]bool{}, closed: map[int]uint32{},
		location: sha256.Sum256([]byte(o.URL)), unverified: make(chan struct{}, 1),
		verified: make([]verification, o.Partitions),
	}
	l.followHandle(o.Bucket)
	return l
}

// Begin starts the journal of the partitions that the node holds. It is called after the initial load and before
// the replica serves. fresh means that the node has never served before, so that its journal has no gap.
// A nil Log does nothing.
func (l *Log) Begin(fresh bool) {
	if l == nil {
		return
	}
	for p := range ring.Partition(l.o.Partitions) {
		if slices.Contains(l.o.Configuration(p).Members, l.o.Self) {
			head, _ := l.o.Journal.read(p, 0, 0, l.o.Wall())
			l.o.Journal.release(receipt{Partition: p, Recording: head.Recording, Whole: fresh})
			l.mu.Lock()
			if l.founder = fresh; fresh {
				l.nextSample = time.Now().Add(l.o.Heartbeat)
			}
			l.mu.Unlock()
		}
	}
}

// Run uploads once per interval until ctx ends or Close is called. Failures are reported and never stop the node: Run
// returns nil.
func (l *Log) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(l.stopped, cancel)()
	var verifier sync.WaitGroup
	defer verifier.Wait()
	verifier.Go(func() { l.runVerifier(ctx) })
	for began := time.Now(); beat.Sleep(ctx, l.o.Interval-time.Since(began)); {
		if began = time.Now(); l.o.Enabled() && l.stepping.Acquire(ctx, 1) == nil {
			l.report(ctx, l.step(ctx))
			l.stepping.Release(1)
		}
	}
	return nil
}

func (l *Log) step(ctx context.Context) error {
	base, err := l.findBase(ctx)
	if base.IsZero() {
		return err // nothing could be restored yet
	}
	if l.awaitsJump(base) {
		return nil
	}
	audit := l.audit(ctx, base)
	return errors.Join(l.newRound(base).run(ctx, l.duties()), audit)
}

var errNoBase = errors.New("the log has not begun, because this node has found no usable snapshot for it to extend; " +
	"check the bucket, or run kai backup create")

// findBase returns the cut of the snapshot that the log extends, or the zero time. Since no write is backed up without
// one, it reports a wait that lasts, also while a request hangs.
func (l *Log) findBase(ctx context.Context) (time.Time, error) {
	patience := takeoverIntervals * l.o.Interval
	if l.o.Origin == "" {
		patience += time.Minute // for the first snapshot
	}
	l.baselessSince = cmp.Or(l.baselessSince, time.Now())
	slow := time.AfterFunc(patience, func() { l.report(ctx, errNoBase) })
	err := l.findOrigin(ctx)
	slow.Stop()
	base := l.base()
	if !base.IsZero() {
		l.baselessSince = time.Time{}
	} else if err == nil && time.Since(l.baselessSince) >= patience {
		err = errNoBase
	}
	return base, err
}

// findOrigin makes the snapshot that the cluster was bootstrapped from the base, unless the cluster has one of its
// own. After that, tombstones may have been purged and the start of the log pruned.
func (l *Log) findOrigin(ctx context.Context) error {
	if l.originChecked = l.originChecked || l.o.Origin == "" || !l.base().IsZero(); l.originChecked {
		return nil
	}
	b, err := l.o.Bucket(ctx)
	if err != nil {
		return err
	}
	catalog := backup.Catalog{Cluster: l.o.Cluster, Origin: l.o.Origin}
	if err := catalog.Refresh(ctx, b); err != nil {
		return err
	}
	switch s := catalog.Sources(); {
	case s.Base == nil:
		return fmt.Errorf("the initial snapshot, %s, is missing or damaged", backup.BaseOf(l.o.Origin))
	case s.Origin == "":
		l.originChecked = true
	default:
		l.origin.Store(s.Base.Cut.UnixNano())
	}
	return nil
}

// base returns the cut of the snapshot that the log extends, or the zero time.
func (l *Log) base() time.Time {
	newest := l.o.Newest()
	if !newest.IsZero() {
		l.origin.Store(0) // it may be pruned now
	} else if origin := l.origin.Load(); origin != 0 {
		return time.Unix(0, origin)
	}
	return newest
}

// duties returns the partitions that this node uploads: those of which it is the first healthy member, and those
// on which the members before it have stalled. Two nodes that upload the same partition do no harm.
func (l *Log) duties() (duties []ring.Partition) {
	l.mu.Lock()
	advanced := slices.Clone(l.advanced)
	l.mu.Unlock()
	for p := range ring.Partition(l.o.Partitions) {
		members := l.o.Configuration(p).Members
		place := slices.Index(members, l.o.Self)
		if place < 0 || !l.o.Voting() {
			l.o.Journal.Interrupt(p)
			delete(l.lost, p)
			continue
		}
		var wait time.Duration
		for _, id := range members[:place] {
			if l.o.Peers(id).Healthy() {
				wait += takeoverIntervals * l.o.Interval
			}
		}
		if l.lost[p] || time.Since(advanced[p]) >= wait {
			duties = append(duties, p)
		}
	}
	return duties
}

func (l *Log) mark(p ring.Partition) mark {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.marks[p]
}
