package drain

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/cluster"
)

// Options configures a Drainer. Every function is required.
type Options struct {
	Self ring.NodeID
	View func() *ring.View
	// SetDraining gossips whether this node should hold no partitions. It must not block.
	SetDraining func(bool)
	// SetStopping reports each step of a stop to the lifecycle.
	SetStopping func(step string)
	// Timeout, ShutdownDelay and RequestTimeout are KAI_DRAIN_TIMEOUT, KAI_SHUTDOWN_DELAY and KAI_REQUEST_TIMEOUT.
	Timeout, ShutdownDelay, RequestTimeout time.Duration
	// WasReady reports whether the node has ever been ready. If not, there is no shutdown delay.
	WasReady func() bool
	// Notice reports whether the cloud will terminate this instance, its deadline, and how long a lifecycle hook can
	// postpone the termination. Either time may be zero.
	Notice func() (by, heldUntil time.Time, noticed bool)
	// Hibernate is KAI_HIBERNATE. ReplaceAfter is KAI_REPLACE_AFTER: how long a hibernating node waits for the other
	// old nodes before it resumes from the bucket instead, and how long a hung disk keeps its partitions.
	Hibernate    bool
	ReplaceAfter time.Duration
	// Loading reports whether the node, before Attach, is loading the cluster's initial snapshot.
	Loading func() bool
	// MayHoldWrites reports, before Attach, whether the disk may hold acknowledged writes.
	MayHoldWrites func() bool
	// MarkInput marks the client input that has arrived. pending reports whether it is still being carried out.
	MarkInput func() (pending func() bool)
	// OnlyNoreply makes the node refuse every write that asks for a reply. Only noreply input is pending from then on.
	OnlyNoreply func()
	// NoreplyOpen reports whether clients have used noreply, and the client port has not ended. It must not block.
	NoreplyOpen func() bool
	// EndNoreply ends the client port as soon as NoreplyOpen is true. It does not wait, and may be called repeatedly.
	EndNoreply func()
	Timing     Timing
	// Wall names final snapshots.
	Wall   func() time.Time
	Logger *slog.Logger
}

// Cluster is what a Drainer needs once the cluster exists.
type Cluster struct {
	Quorum ring.Quorum
	Table  cluster.Table
	Peers  cluster.Peers
	// Voting reports whether the local replica takes part in quorums.
	Voting func() bool
	// Damaged reports whether the local replica has a partition that awaits repair. It must not block.
	Damaged  func() bool
	Topology Topology
	// FromSnapshot is true if the initial members load a snapshot before they announce their slots.
	FromSnapshot bool
	// Backup is nil if there is no bucket.
	Backup *Backup
	// Hibernations is nil if there is no bucket.
	Hibernations Hibernations
	Gate         Gate
	// Meta stores the claims of the old disks.
	Meta cluster.Meta
}

// Gate suspends the local replica for a hibernation. *seal.Seal implements it.
type Gate interface {
	Suspend(ctx context.Context, number uint32, grace time.Duration) error
	Resume(ctx context.Context, number uint32) error
	Suspended() (number uint32, durable bool)
	Ended() bool
}

// Hibernations is the bucket's record of this generation's hibernations. generation.Own implements it.
type Hibernations interface {
	// Current returns the generation's state. It fails if the bucket is not this cluster's.
	Current(context.Context) (generation.State, error)
	// Complete verifies the snapshot and records it. The error is backup.ErrDamaged if another snapshot is needed.
	Complete(ctx context.Context, number uint32, snapshot string) error
	// Check returns nil if the bucket has all that a snapshot or tail needs, and backup.ErrDamaged if it does not.
	Check(ctx context.Context, name string) error
	// ReadAll reads the snapshot of a complete hibernation, and returns backup.ErrDamaged if some of it is.
	ReadAll(ctx context.Context) error
	// Wake and TakeOver claim a hibernation for the old disks and for empty nodes. Current tells who won.
	Wake(ctx context.Context, number uint32) error
	TakeOver(context.Context) error
}

// Topology is this node's part in partition moves.
type Topology interface {
	// HasSlot reports whether partitions can move to this node.
	HasSlot() bool
	// Doubt asks all peers again for their configurations. Informed reports whether all have answered since.
	Doubt()
	Informed() bool
}

// Backup is how a stopping node reaches the bucket.
type Backup struct {
	// Freeze makes the node refuse all writes until it exits. See seal.Seal.Freeze.
	Freeze func(ctx context.Context, grace time.Duration) error
	// Probe checks that the bucket can be written.
	Probe func(context.Context) error
	// Final begins or joins the named snapshot, reading through a repair.Merger, and returns nil once it is complete.
	// turn is how long the snapshot must stall before this node uploads a partition.
	Final func(ctx context.Context, name string, turn func(partition int) time.Duration) error
	// FinalIncrement is Final without reading back the packs that the snapshot reuses. Hibernations use it.
	FinalIncrement func(ctx context.Context, name string, turn func(partition int) time.Duration) error
	// Tail uploads what the continuous backup lacks, and records a hibernation that resumes from the log. The error is
	// backup.ErrDamaged if the snapshot that the log extends is, whether or not the tail was recorded. After a success,
	// base is the snapshot that this node has verified. Another node's tail may have been recorded first. Tail is nil
	// without continuous backup.
	Tail func(context.Context, Tail) (base string, err error)
	// FinishLog uploads the records of the frozen replica that the continuous backup may lack. It is nil if Tail is.
	FinishLog func(context.Context) (records int, err error)
	// ReadBack reads the packs that a complete snapshot reuses until ctx ends, beginning with this node's turn, and
	// reports whether any is damaged or missing.
	ReadBack func(ctx context.Context, name string, turn func(partition int) time.Duration) (damaged bool)
	// ReadBackDue is ReadBack for the packs that have become due for the scrub since the snapshot's parent. Only
	// StopIdle uses it.
	ReadBackDue func(ctx context.Context, name string, turn func(partition int) time.Duration) (damaged bool)
	// Locked is seal.Seal.Locked, and MarkLocked is generation.Own.MarkLocked.
	Locked     func() bool
	MarkLocked func(ctx context.Context, number uint32) error
	// Leave withdraws from scheduled snapshots. It waits for this node's uploads to be published, and for its prune.
	Leave func(context.Context)
	// Newest returns the cut of the newest complete snapshot, or zero.
	Newest func() time.Time
}

// Timing overrides the intervals of a stop. Zero fields take their defaults.
type Timing struct {
	// Tick is the polling interval (50 ms).
	Tick time.Duration
	// Survey is the pause between two surveys of the peers (250 ms). SurveyTimeout bounds one survey (2 s).
	Survey, SurveyTimeout time.Duration
	// Settle is how long an observation must hold before the node acts on it (1 s). For example, a node that holds
	// nothing may still be the target of a move that began before its peers heard of the drain.
	Settle time.Duration
	// Confirm bounds the wait for peers that do not answer (10 s).
	Confirm time.Duration
	// Shrink is how long before the end of a handover the node stops waiting for replacements (1 min).
	Shrink time.Duration
	// StepIn is how long a final snapshot stalls before a node uploads another node's share (3 s).
	StepIn time.Duration
	// Exit is the time left for the process to exit before the cloud's deadline (5 s).
	Exit time.Duration
	// Poll is the pause between two reads of the bucket by a node that waits to resume (3 s).
	Poll time.Duration
}

func (t Timing) withDefaults() Timing {
	return Timing{
		Tick:          cmp.Or(t.Tick, 50*time.Millisecond),
		Survey:        cmp.Or(t.Survey, 250*time.Millisecond),
		SurveyTimeout: cmp.Or(t.SurveyTimeout, 2*time.Second),
		Settle:        cmp.Or(t.Settle, time.Second),
		Confirm:       cmp.Or(t.Confirm, 10*time.Second),
		Shrink:        cmp.Or(t.Shrink, time.Minute),
		StepIn:        cmp.Or(t.StepIn, 3*time.Second),
		Exit:          cmp.Or(t.Exit, 5*time.Second),
		Poll:          cmp.Or(t.Poll, 3*time.Second),
	}
}
