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

// Options configures a Drainer. All fields but Timing are required.
type Options struct {
	Self ring.NodeID

	// Timeout, ShutdownDelay and RequestTimeout are KAI_DRAIN_TIMEOUT, KAI_SHUTDOWN_DELAY and KAI_REQUEST_TIMEOUT.
	Timeout, ShutdownDelay, RequestTimeout time.Duration
	// Hibernate is KAI_HIBERNATE. ReplaceAfter is KAI_REPLACE_AFTER: how long a hibernating node waits for the other
	// old nodes before it resumes from the bucket instead, and how long a hung disk keeps its partitions.
	Hibernate    bool
	ReplaceAfter time.Duration
	Timing       Timing

	Node    Node
	Gossip  Gossip
	Clients Clients
	Cloud   Cloud
	// Wall names final snapshots.
	Wall   func() time.Time
	Logger *slog.Logger
}

// Node is the node that drains or stops.
type Node interface {
	// SetStopping reports each step of a stop.
	SetStopping(step string)
	// WasReady reports whether the node has ever been ready. If not, there is no shutdown delay.
	WasReady() bool
	// Loading reports, before Attach, whether the node is loading the cluster's initial snapshot.
	Loading() bool
	// MayHoldWrites reports, before Attach, whether the disk may hold acknowledged writes.
	MayHoldWrites() bool
}

// Gossip is the cluster's membership.
type Gossip interface {
	View() *ring.View
	// SetDraining announces whether this node should hold no partitions. It must not block.
	SetDraining(bool)
}

// Clients is the client port, whose input a stop carries out.
type Clients interface {
	// MarkInput marks the input that has arrived. pending reports whether it is still being carried out.
	MarkInput() (pending func() bool)
	// OnlyNoreply refuses every further write that asks for a reply. Only noreply input is pending from then on.
	OnlyNoreply()
	// NoreplyOpen reports whether clients have used noreply, and the port has not ended. It must not block.
	NoreplyOpen() bool
	// EndNoreply closes the client port if any client has used noreply, or as soon as one does. Such a client would not
	// notice refused writes. It does not wait, and may be called repeatedly.
	EndNoreply()
}

// Cloud announces the termination of the machine.
type Cloud interface {
	// Notice reports whether the cloud will terminate the machine, its deadline, and how long a lifecycle hook can
	// postpone that. Either time may be zero.
	Notice() (by, heldUntil time.Time, noticed bool)
}

// Cluster is what a Drainer needs once the cluster exists.
type Cluster struct {
	Quorum ring.Quorum
	// FromSnapshot is true if the initial members load a snapshot before they announce their slots.
	FromSnapshot bool

	Table    cluster.Table
	Peers    cluster.Peers
	Topology Topology
	Replica  Replica
	Gate     Gate
	// Meta stores the claims of the old disks.
	Meta cluster.Meta

	// Snapshots and Hibernations are nil without a bucket. Log is nil without continuous backup.
	Snapshots    Snapshots
	Hibernations Hibernations
	Log          Log
}

// Replica is the state of the local replica. Its methods must not block.
type Replica interface {
	// Voting reports whether it takes part in quorums.
	Voting() bool
	// Damaged reports whether it has a partition that awaits repair.
	Damaged() bool
}

// Gate makes the local replica refuse writes. *seal.Seal implements it.
type Gate interface {
	// Freeze refuses writes until the node exits. Writes that were admitted before get the grace period to finish.
	Freeze(ctx context.Context, grace time.Duration) error
	// Suspend is like Freeze for the hibernation with that number, but also refuses reads, and lasts until Resume.
	Suspend(ctx context.Context, number uint32, grace time.Duration) error
	Resume(ctx context.Context, number uint32) error
	// Suspended returns the hibernation for which the node is suspended, or 0, and whether that would survive a crash.
	Suspended() (number uint32, durable bool)
	// Locked reports whether the suspension is stored in the form that no release resumes without asking the bucket.
	Locked() bool
	// Ended reports whether the node knows that its generation is sealed, so that it never votes again.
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
	// MarkLocked records that a quorum of the old disks is locked; see Gate.Locked.
	MarkLocked(ctx context.Context, number uint32) error
}

// Topology is this node's part in partition moves.
type Topology interface {
	// HasSlot reports whether partitions can move to this node.
	HasSlot() bool
	// Doubt asks all peers again for their configurations. Informed reports whether all have answered since.
	Doubt()
	Informed() bool
}

// Snapshots takes the final snapshot of a stop. The stopping nodes share that work. For each partition, turn returns
// how long this node waits for progress by the others before it handles the partition itself: 0 for its own share.
type Snapshots interface {
	// Probe checks that the bucket can be written.
	Probe(context.Context) error
	// Final begins or joins the named snapshot, reading through a repair.Merger, and returns nil once it is complete.
	Final(ctx context.Context, name string, turn func(partition int) time.Duration) error
	// FinalIncrement is Final without reading back the packs that the snapshot reuses. Hibernations use it.
	FinalIncrement(ctx context.Context, name string, turn func(partition int) time.Duration) error
	// ReadBack reads the packs that a complete snapshot reuses until ctx ends, and reports whether any is damaged or
	// missing.
	ReadBack(ctx context.Context, name string, turn func(partition int) time.Duration) (damaged bool)
	// ReadBackDue is ReadBack for the packs that have become due for the scrub since the snapshot's parent. Only
	// StopIdle uses it.
	ReadBackDue(ctx context.Context, name string, turn func(partition int) time.Duration) (damaged bool)
	// Leave withdraws from scheduled snapshots. It waits for this node's uploads to be published, and for its prune.
	Leave(context.Context)
	// Newest returns the cut of the newest complete snapshot, or zero.
	Newest() time.Time
}

// Log is the continuous backup.
type Log interface {
	// Tail hibernates from the log: it uploads the writes that the log lacks, and records in the bucket that the
	// cluster resumes from a snapshot and the log after it. It returns that snapshot, which it has verified. The first
	// node to finish decides what is recorded. If the snapshot is damaged, the error is backup.ErrDamaged, even if the
	// record exists.
	Tail(context.Context, Tail) (base string, err error)
	// Finish uploads the records of the frozen replica that the log may lack.
	Finish(context.Context) (records int, err error)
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
