package console

import "kai/node/internal/contract/api"

// The objects of the HTTP API. docs/reference/http.md lists their fields.
type (
	// The status of a node.
	Status          = api.Status
	RefusalCount    = api.RefusalCount
	Backup          = api.Backup
	Cluster         = api.Cluster
	Node            = api.Node
	UnderReplicated = api.UnderReplicated
	Recoveries      = api.Recoveries
	Store           = api.Store
	Link            = api.Link
	Setting         = api.Setting
	Readiness       = api.Readiness
	Settlement      = api.Settlement

	// The protection of the ports.
	Security     = api.Security
	PortSecurity = api.PortSecurity
	ReloadedFile = api.ReloadedFile

	// The ring, plans and drains.
	Ring      = api.Ring
	RingNode  = api.RingNode
	PlanQuery = api.PlanQuery
	Plan      = api.Plan
	PlanNode  = api.PlanNode
	Drain     = api.Drain
	Transfer  = api.Transfer

	// Health, history and events.
	Health        = api.Health
	Finding       = api.Finding
	Check         = api.Check
	Nodes         = api.Nodes
	NodeDetail    = api.NodeDetail
	NodeReport    = api.NodeReport
	History       = api.History
	Events        = api.Events
	Event         = api.Event
	Ownership     = api.Ownership
	PartitionMove = api.PartitionMove

	// The users of the client port.
	UserUsage    = api.UserUsage
	UserLimits   = api.UserLimits
	UserRefusals = api.UserRefusals

	// Key inspection.
	KeyName       = api.KeyName
	KeyInspection = api.KeyInspection
	KeyReplica    = api.KeyReplica
	KeyVersion    = api.KeyVersion
	TopKeys       = api.TopKeys
	MissingNode   = api.MissingNode
	HotKey        = api.HotKey
	LargeKey      = api.LargeKey

	// Recorded requests.
	Request         = api.Request
	RequestStep     = api.RequestStep
	RequestFilter   = api.RequestFilter
	ClusterRequests = api.ClusterRequests
	RequestBatch    = api.RequestBatch
	MissingRequests = api.MissingRequests
	TraceExport     = api.TraceExport

	// Backups.
	Backups       = api.Backups
	Snapshot      = api.Snapshot
	RestoreWindow = api.RestoreWindow
	Verify        = api.Verify
	SnapshotStart = api.SnapshotStart
	Drill         = api.Drill

	// Restores.
	RestoreMode    = api.RestoreMode
	RestoreOptions = api.RestoreOptions
	Restoration    = api.Restoration

	// Recovery from a lost quorum.
	Recovery      = api.Recovery
	AwaitedNode   = api.AwaitedNode
	LostPartition = api.LostPartition

	// Sealing.
	SealState = api.SealState
	Sealing   = api.Sealing
)

// The values and limits of their fields.
const (
	// The ring, plans and drains.
	NodeAlive    = api.NodeAlive
	NodeDraining = api.NodeDraining
	NodeJoining  = api.NodeJoining
	NodeFull     = api.NodeFull
	NodeDead     = api.NodeDead
	NodeLeft     = api.NodeLeft
	MaxWith      = api.MaxWith
	PlanStays    = api.PlanStays
	PlanComes    = api.PlanComes
	PlanLeaves   = api.PlanLeaves

	// Health, history and events.
	Healthy                  = api.Healthy
	Degraded                 = api.Degraded
	Unavailable              = api.Unavailable
	SeverityCritical         = api.SeverityCritical
	SeverityError            = api.SeverityError
	SeverityWarning          = api.SeverityWarning
	SeverityInfo             = api.SeverityInfo
	CheckPassed              = api.CheckPassed
	CheckFailed              = api.CheckFailed
	CheckSkipped             = api.CheckSkipped
	CheckPending             = api.CheckPending
	SilentDown               = api.SilentDown
	SilentUnreachable        = api.SilentUnreachable
	SilentTimeout            = api.SilentTimeout
	SilentUnsupported        = api.SilentUnsupported
	EventNodeStarted         = api.EventNodeStarted
	EventNodeJoined          = api.EventNodeJoined
	EventNodeLeft            = api.EventNodeLeft
	EventNodeFailed          = api.EventNodeFailed
	EventNodeReturned        = api.EventNodeReturned
	EventDrainStarted        = api.EventDrainStarted
	EventDrainCancelled      = api.EventDrainCancelled
	EventRebalanceStarted    = api.EventRebalanceStarted
	EventRebalanceFinished   = api.EventRebalanceFinished
	EventSnapshot            = api.EventSnapshot
	EventSeal                = api.EventSeal
	EventRecovery            = api.EventRecovery
	EventVerdict             = api.EventVerdict
	MaxEvents                = api.MaxEvents
	PartitionHealthy         = api.PartitionHealthy
	PartitionMoving          = api.PartitionMoving
	PartitionUnderReplicated = api.PartitionUnderReplicated
	PartitionUnavailable     = api.PartitionUnavailable

	// Key inspection.
	KeyAgreed      = api.KeyAgreed
	KeyDiverged    = api.KeyDiverged
	KeyIncomplete  = api.KeyIncomplete
	ReplicaMember  = api.ReplicaMember
	ReplicaLeaving = api.ReplicaLeaving
	ReplicaJoining = api.ReplicaJoining
	KeyPresent     = api.KeyPresent
	KeyStale       = api.KeyStale
	KeyExpired     = api.KeyExpired
	KeyFlushed     = api.KeyFlushed
	KeyDeleted     = api.KeyDeleted
	KeyAbsent      = api.KeyAbsent
	KeyCorrupt     = api.KeyCorrupt
	KeyUnreachable = api.KeyUnreachable
	DefaultTopKeys = api.DefaultTopKeys
	MaxTopKeys     = api.MaxTopKeys

	// Recorded requests.
	MaxRequests = api.MaxRequests

	// Backups.
	BucketOK           = api.BucketOK
	BucketNone         = api.BucketNone
	BucketLoading      = api.BucketLoading
	BucketUnreachable  = api.BucketUnreachable
	SnapshotComplete   = api.SnapshotComplete
	SnapshotInProgress = api.SnapshotInProgress
	SnapshotExpired    = api.SnapshotExpired
	SnapshotUnreadable = api.SnapshotUnreadable

	// Restores.
	RestoreMerge     = api.RestoreMerge
	RestoreMissing   = api.RestoreMissing
	RestoreOverwrite = api.RestoreOverwrite

	// Sealing.
	SealOpen  = api.SealOpen
	SealQuiet = api.SealQuiet
	SealSet   = api.SealSet
	SealEnded = api.SealEnded
)

// NameKey returns both forms of a key. The display form is safe to print on a terminal.
func NameKey(key []byte) KeyName { return api.NameKey(key) }
