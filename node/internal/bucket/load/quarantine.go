package load

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

const (
	// withheldMeta holds the partitions that are not loaded yet. It stands in for loadedMeta until there are none.
	withheldMeta = "withheld"
	// reminderInterval is how often the log repeats that partitions are unavailable.
	reminderInterval = time.Minute
	// maxIdlePoll bounds the growing pause between polls while all is well.
	maxIdlePoll  = time.Hour
	probeTimeout = 2 * time.Second
)

// Withholder is the local replica. *replica.Replica implements it.
type Withholder interface {
	Withhold(p ring.Partition, joined uint32)
	Release(ring.Partition)
	Withheld(ring.Partition) bool
	Seedable(ring.Partition) bool
	Seed(*message.Call)
}

// QuarantineOptions configure a Quarantine.
type QuarantineOptions struct {
	Self     ring.NodeID
	Founding ring.Founding
	Table    cluster.Table
	Replica  Withholder
	Peers    cluster.Peers
	Bucket   func(context.Context) (*backup.Bucket, error)
	Logger   *slog.Logger
	// Poll is the shortest pause between two tries (5 s). Grace is how long a resume waits before it goes on without
	// the lost partitions (15 s).
	Poll, Grace time.Duration
}

// Quarantine keeps the partitions that Load could neither read nor rebuild out of service, until the bucket or the
// other replicas can supply them. Every node of the cluster runs one, so that all know which partitions are affected.
//
// A node lists the partitions that it withholds in the bucket, and removes each before it serves it. If the members
// that do not list a partition are no write quorum, nothing has been acknowledged in it since the snapshot.
//
// Its methods are safe for concurrent use. A nil Quarantine withholds nothing.
type Quarantine struct {
	o    QuarantineOptions
	load Options // set by Load

	changing *semaphore.Weighted // held while this node's list changes
	joins    atomic.Uint64       // counts the calls of Join that have ended

	mu          sync.Mutex
	published   bool  // the disk and the bucket have withheld
	withheld    []int // by this node
	unavailable []int // in the cluster, as of the last Refresh
	cause       error
}

// NewQuarantine returns nil for a cluster that did not start from a snapshot. It starts nothing.
func NewQuarantine(o QuarantineOptions) *Quarantine {
	if o.Founding.Snapshot == "" {
		return nil
	}
	o.Poll, o.Grace = cmp.Or(o.Poll, 5*time.Second), cmp.Or(o.Grace, 15*time.Second)
	return &Quarantine{o: o, changing: semaphore.NewWeighted(1)}
}

// restoreWithheld withholds the partitions that an earlier run has stored.
func restoreWithheld(o Options) error {
	if o.Founding.Snapshot == "" {
		return nil
	}
	stored, err := o.Meta.Meta(withheldMeta)
	var partitions backup.PartitionSet
	if err == nil && len(stored) > 0 {
		err = json.Unmarshal(stored, &partitions)
	}
	if err != nil {
		return fmt.Errorf("cannot read the list of partitions that are not loaded: %w", err)
	}
	if o.Quarantine == nil {
		if len(partitions) > 0 {
			return fmt.Errorf("this node has yet to load %d partitions of snapshot %s; set KAI_BACKUP_URL",
				len(partitions), o.Founding.Snapshot)
		}
		return nil
	}
	o.Quarantine.load = o
	o.Quarantine.withhold(partitions, nil)
	for _, p := range partitions {
		joined, err := o.Meta.Meta(joinedMeta(p))
		if err != nil {
			return fmt.Errorf("cannot read when partition %d came to this node: %w", p, err)
		} else if len(joined) == 4 {
			o.Quarantine.o.Replica.Withhold(ring.Partition(p), binary.BigEndian.Uint32(joined))
		}
	}
	return nil
}

// storeWithheld durably ends the initial load, except for the given partitions.
func storeWithheld(ctx context.Context, o Options, partitions []int) error {
	stored, err := json.Marshal(backup.PartitionSet(partitions))
	if err == nil && o.Quarantine != nil {
		err = cluster.PutMeta(ctx, o.Meta, withheldMeta, stored)
	}
	if err != nil || len(partitions) > 0 {
		return err
	}
	return cluster.PutMeta(ctx, o.Meta, loadedMeta, []byte(o.Founding.Snapshot))
}

func (q *Quarantine) withhold(partitions []int, cause error) {
	if len(partitions) == 0 {
		return
	}
	for _, p := range partitions {
		q.o.Replica.Withhold(ring.Partition(p), 0)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.withheld, q.cause = partitions, cause
}

func (q *Quarantine) state() (withheld, unavailable []int, cause error) {
	if q == nil {
		return nil, nil, nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.withheld, q.unavailable, q.cause // the slices are never modified
}

// Withheld reports whether this node withholds p.
func (q *Quarantine) Withheld(p ring.Partition) bool { return q != nil && q.o.Replica.Withheld(p) }

// Unavailable reports whether, by the last Refresh, too many members withhold p for it to be served.
func (q *Quarantine) Unavailable(p ring.Partition) bool {
	_, unavailable, _ := q.state()
	_, found := slices.BinarySearch(unavailable, int(p))
	return found
}

// Counts returns how many partitions this node withholds, and how many are Unavailable.
func (q *Quarantine) Counts() (withheld, unavailable int) {
	own, all, _ := q.state()
	return len(own), len(all)
}

// Refresh returns the partitions that too many members withhold, with the epoch that names those members. Nothing had
// been acknowledged in them up to that epoch when it was called; see Follows.
func (q *Quarantine) Refresh(ctx context.Context) (epochs map[int]uint32, err error) {
	if q == nil {
		return nil, nil
	}
	f := q.o.Founding
	b, err := q.o.Bucket(ctx)
	if err != nil {
		return nil, err
	}
	lists, err := backup.RecordedUnavailable(ctx, b, f.Snapshot, f.ClusterID)
	if err != nil {
		return nil, err
	}
	epochs = map[int]uint32{}
	for p := 0; p < f.Partitions && len(lists) > 0; p++ {
		conf := q.o.Table.Configuration(ring.Partition(p))
		serves := func(id ring.NodeID) bool {
			_, listed := slices.BinarySearch(lists[string(id)], p)
			return !listed
		}
		if !replicas.Write.Met(f.Quorum, conf.Members, serves) {
			epochs[p] = conf.Epoch
		}
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.unavailable = slices.Sorted(maps.Keys(epochs))
	return epochs, nil
}

// Fix tells an operator how to end the quarantine.
func (q *Quarantine) Fix() string {
	f := q.o.Founding
	return fmt.Sprintf("Put the damaged pack back into the bucket, or run `kai backup salvage %s --from DIR` with an "+
		"old data directory. To serve what is left instead, run `kai backup salvage %[1]s --confirm %s`.",
		f.Snapshot, f.Name)
}

// Problem describes the affected partitions. It is empty if there are none.
func (q *Quarantine) Problem() string {
	withheld, unavailable, cause := q.state()
	var text string
	switch {
	case len(unavailable) > 0:
		text = fmt.Sprintf("%d of %d partitions are unavailable", len(unavailable), q.o.Founding.Partitions)
	case len(withheld) > 0:
		text = fmt.Sprintf("this node does not serve %d of its partitions", len(withheld))
	default:
		return ""
	}
	if text += " because snapshot " + q.o.Founding.Snapshot + " is damaged"; cause != nil {
		text += " (" + cause.Error() + ")"
	}
	return text
}

// Reason is Problem followed by Fix, or empty.
func (q *Quarantine) Reason() string {
	if problem := q.Problem(); problem != "" {
		return problem + ". " + q.Fix()
	}
	return ""
}

// Run loads the withheld partitions as soon as that is possible, and follows the other nodes' lists, until ctx ends.
// It must be called after Load. It returns nil.
func (q *Quarantine) Run(ctx context.Context) error {
	if q == nil {
		return nil
	}
	r := &retrier{Quarantine: q}
	var logged time.Time
	for pause := q.o.Poll; ; {
		err := r.step(ctx)
		if problem := q.Problem(); problem == "" && err == nil {
			pause = min(2*pause, maxIdlePoll)
		} else if pause = q.o.Poll; problem != "" && ctx.Err() == nil && time.Since(logged) >= reminderInterval {
			withheld, unavailable, _ := q.state()
			if logged = time.Now(); len(unavailable) == 0 {
				unavailable = withheld
			}
			q.o.Logger.Error("partitions of the initial snapshot are not loaded, and requests for their keys may fail",
				"problem", problem, "first_partitions", firstForLog(unavailable), "fix", q.Fix(), "retry_error", err)
		}
		// A move may bring this node a partition, or show that others withhold one, at any time.
		for until := time.Now().Add(pause); ; {
			if !beat.Sleep(ctx, q.o.Poll) {
				return nil
			} else if !time.Now().Before(until) || q.Problem() != "" {
				break
			}
		}
	}
}

// retrier is the state of Run.
type retrier struct {
	*Quarantine
	joinsBefore uint64           // Quarantine.joins when the step began
	damage      *repairingReader // of the last try
	tried       time.Time
}

func (r *retrier) step(ctx context.Context) error {
	r.joinsBefore = r.joins.Load()
	withheld, _, _ := r.state()
	var err error
	if len(withheld) > 0 {
		err = r.retry(ctx, withheld)
	}
	_, refreshErr := r.Refresh(ctx)
	return cmp.Or(err, refreshErr)
}

func (r *retrier) retry(ctx context.Context, withheld []int) error {
	remaining := slices.DeleteFunc(slices.Clone(withheld), func(p int) bool {
		return !r.o.Replica.Seedable(ring.Partition(p)) // it has moved away, and returns like any other
	})
	remaining = r.notServedByPeers(remaining)
	if err := r.release(ctx, withheld, remaining); err != nil || len(remaining) == 0 {
		return err
	}
	if r.damage != nil && !r.damage.retryIsDue(ctx, r.tried) {
		return nil
	}
	o := r.load
	o.Replica = seeder{r.o.Replica, remaining}
	a := newAttempt(o)
	a.Initial = slices.Clone(a.Initial)
	for _, p := range remaining { // this node may have joined later
		a.Initial[p].Members = []ring.NodeID{r.o.Self}
	}
	lost, cause, err := a.loadWithheld(ctx, remaining)
	if r.damage, r.tried = a.damage, time.Now(); err != nil {
		return err
	}
	r.mu.Lock()
	r.cause = cause
	r.mu.Unlock()
	return r.release(ctx, remaining, lost)
}

// publish replaces this node's list, withheld, by next, which adds nothing to it. Whatever the bucket lists, the disk
// lists too. The caller holds changing.
func (q *Quarantine) publish(ctx context.Context, withheld, next []int) error {
	q.mu.Lock()
	published := q.published
	q.published = published && len(next) == len(withheld)
	q.mu.Unlock()
	if published && len(next) == len(withheld) {
		return nil
	}
	f := q.o.Founding
	b, err := q.o.Bucket(ctx)
	if err == nil && !published {
		err = storeWithheld(ctx, q.load, withheld)
	}
	if err == nil {
		err = backup.RecordUnavailable(ctx, b, f.Snapshot, f.ClusterID, string(q.o.Self), next)
	}
	if err == nil && len(next) < len(withheld) {
		err = storeWithheld(ctx, q.load, next)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.published = err == nil
	return err
}

// errJoined ends a step whose findings a Join may have outdated.
var errJoined = errors.New("a partition has moved here meanwhile")

// release serves the partitions that are withheld but not remaining. The bucket and the disk learn of it first.
func (r *retrier) release(ctx context.Context, withheld, remaining []int) error {
	if err := r.changing.Acquire(ctx, 1); err != nil {
		return err
	}
	defer r.changing.Release(1)
	if r.joins.Load() != r.joinsBefore {
		r.damage = nil // the next step tries again
		return errJoined
	}
	if err := r.publish(ctx, withheld, remaining); err != nil || len(remaining) == len(withheld) {
		return err
	}
	for _, p := range withheld {
		if !slices.Contains(remaining, p) {
			r.o.Replica.Release(ring.Partition(p))
		}
	}
	r.mu.Lock()
	r.withheld = remaining
	r.mu.Unlock()
	r.o.Logger.Info("withheld partitions were loaded or have moved away",
		"partitions", len(withheld)-len(remaining), "remaining", len(remaining))
	return nil
}

// notServedByPeers leaves out the partitions that a write quorum of the other members serves. For those, this node is
// a replica that has missed writes: it has promised nothing, holds no stale record, and repair supplies the rest.
func (q *Quarantine) notServedByPeers(partitions []int) (others []int) {
	f := q.o.Founding
	type probe struct {
		index  int
		served bool
	}
	var calls replicas.Calls[probe]
	missing := slices.Repeat([]int{1}, len(partitions))
	for i, number := range partitions {
		p := ring.Partition(number)
		conf := q.o.Table.Configuration(p)
		if len(conf.Next) > 0 || q.Unavailable(p) {
			continue
		}
		missing[i] = replicas.Write.Size(f.Quorum, len(conf.Members))
		// A member that is still loading would answer a read, but it has no sums.
		request := message.Request{Kind: message.Sums, Partition: p, Epoch: conf.Epoch, Timeout: probeTimeout}
		for _, id := range conf.Members {
			if id == q.o.Self {
				continue
			}
			calls.Send(q.o.Peers(id), request, func(reply *message.Reply) probe {
				return probe{i, reply.Status == message.OK}
			})
		}
	}
	for result := range calls.Results(context.Background()) {
		if result.served {
			missing[result.index]--
		}
	}
	for i, p := range partitions {
		if missing[i] > 0 {
			others = append(others, p)
		}
	}
	return others
}

// seeder is the Replica of a load that runs while the cluster serves.
type seeder struct {
	replica    Withholder
	partitions []int // in order
}

// Learn drops the records of other partitions, and registers, which the cluster has been using without them.
func (s seeder) Learn(call *message.Call) {
	if _, wanted := slices.BinarySearch(s.partitions, int(call.Partition)); wanted && !record.Internal(call.Key) {
		s.replica.Seed(call)
		return
	}
	call.Reply = message.Reply{Status: message.OK}
	call.Completion.Done(call)
}

// Healthy implements Replica.
func (seeder) Healthy() bool { return true }
