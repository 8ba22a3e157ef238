// Package recovery ends a generation that has lost a quorum or all its nodes, without an operator, so that the next
// one starts from the bucket. See DESIGN.md.
package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"kai/backup"
	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/bucket/lost"
)

const (
	// busyPoll is the interval of calls, and of polls while a loss is suspected or the bucket fails.
	busyPoll = 5 * time.Second
	// idlePoll is the default of Options.Poll. lost.ProbeWait spans three of them.
	idlePoll = 30 * time.Second
	// stepTimeout bounds the bucket requests of one poll.
	stepTimeout = 15 * time.Second
	// startTimeout is how long a starting node waits for the bucket.
	startTimeout = 5 * time.Second
)

// ErrRecovered means that this node's generation has ended in an unattended recovery, and is sealed.
var ErrRecovered = errors.New("the cluster has lost a quorum and continues from the bucket")

// Node is the part of a node that exists once its data path is open.
type Node interface {
	// Lost is what kai recover would report.
	Lost() console.Recovery
	// Upload adds the records that were written since a recovery point to the log, and returns the node's flush era.
	Upload(ctx context.Context, point time.Time) (era uint32, err error)
}

// Options configures a Recoverer. Functions must be safe for concurrent use.
type Options struct {
	Self ring.NodeID
	// Name is KAI_CLUSTER.
	Name string
	// After is KAI_AUTO_RECOVER. With 0 the node decides nothing, but takes part in what other nodes decide.
	After time.Duration

	Bucket func(context.Context) (*backup.Bucket, error)
	// Newest reads the newest generation of Name.
	Newest func(context.Context) (generation.State, error)
	// Machines lists the gossip addresses of the machines that the cloud is running. It is nil without a cloud.
	Machines func(context.Context) ([]string, error)

	View    func() *ring.View
	Founded func() (ring.Founding, bool)
	// Node returns nil until the data path is open.
	Node func() Node
	// End stops the node from serving, for good.
	End      func(context.Context) error
	Stopping func() bool

	Wall   func() time.Time
	Logger *slog.Logger

	// The remaining fields are optional.

	// Poll is the interval at which an undisturbed node looks at the bucket.
	Poll time.Duration
	// MemoryBytes bounds the records that are held while the log is applied.
	MemoryBytes int64
	// ReadBackBytes is optional; see lost.Workflow.
	ReadBackBytes int64
}

// Recoverer is one node's part in recoveries. Its methods are safe for concurrent use.
type Recoverer struct {
	o      Options
	sight  atomic.Pointer[sight]
	losses atomic.Pointer[[]Loss]
	// working is true while the node completes a decided recovery.
	working atomic.Bool
	// registerKept is keepsRegister at the time of this node's decision. Only lead uses it.
	registerKept bool

	mu       sync.Mutex
	obstacle string // why the last attempt has failed
}

// New returns a Recoverer. It starts nothing.
func New(o Options) *Recoverer {
	o.Poll = cmp.Or(o.Poll, idlePoll)
	r := &Recoverer{o: o}
	r.sight.Store(new(sight))
	r.losses.Store(new([]Loss))
	return r
}

// window is how long a loss must last, and a node must be silent.
func (r *Recoverer) window() time.Duration { return max(r.o.After, lost.ProbeWait) }

// Run takes part in recoveries until ctx ends, and then returns nil. Otherwise it returns ErrRecovered.
func (r *Recoverer) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return r.watch(ctx) })
	group.Go(func() error { r.obey(ctx); return nil })
	group.Go(func() error { r.lead(ctx); return nil })
	return group.Wait()
}

// LookFirst reports whether a recovery of f's generation was decided while the node was down. Call it before the node
// serves.
func (r *Recoverer) LookFirst(ctx context.Context, f ring.Founding) (decided bool, err error) {
	if r.o.After == 0 {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	_, all, err := r.list(ctx)
	return find(all, generationOf(f)).Decided, err
}

func (r *Recoverer) bucket(ctx context.Context) (*backup.Bucket, error) {
	b, err := r.o.Bucket(ctx)
	if err != nil {
		return nil, err
	}
	return b.Unlimited(), nil
}

func (r *Recoverer) list(ctx context.Context) (*backup.Bucket, []backup.Recovery, error) {
	b, err := r.bucket(ctx)
	if err != nil {
		return nil, nil, err
	}
	all, err := backup.Recoveries(ctx, b, r.o.Name)
	return b, all, err
}

func find(all []backup.Recovery, g backup.Generation) backup.Recovery {
	for _, r := range all {
		if r.Generation == g {
			return r
		}
	}
	return backup.Recovery{Generation: g}
}

func generationOf(f ring.Founding) backup.Generation {
	return backup.Generation{Name: f.Name, Number: f.Generation, Cluster: f.ClusterID}
}

// logProgress implements lost.Progress.
type logProgress struct{ log *slog.Logger }

func (p logProgress) Notef(format string, args ...any) {
	p.log.Warn("unattended recovery", "note", fmt.Sprintf(format, args...))
}

func (p logProgress) Start(title, _ string) (step func(done, total int), finish func()) {
	p.log.Info("unattended recovery", "step", title)
	return func(int, int) {}, func() {}
}
