package mutant

// Rule names a rule of packages quorum, replica and store. It is defined here because those packages are public, and
// could never remove a name again.
type Rule uint64

// Rules of takeover.
const (
	// FindTicket makes a coordinator look for a mutation's ticket in the key's history before it proposes it.
	FindTicket Rule = 1 << iota
	// WholeHistory treats a version whose note is missing as one that may contain the mutation.
	WholeHistory
	// AfterTicket gives a mutation only versions above its ticket's time.
	AfterTicket
	// RecordTakeover makes a takeover write a version even if it changes nothing.
	RecordTakeover
	// RecordedAnswer ignores an answer that left no receipt while another coordinator may have the mutation.
	RecordedAnswer
	// KeepDoubt never reports "not applied" after a coordinator has failed to answer.
	KeepDoubt
	// OncePerNode sends a mutation to no node that may already have proposed it, also after a move.
	OncePerNode
	// KeepPrepared keeps a proposal that a flush has made void as an attempt, if its note lets others report it.
	KeepPrepared

	// Rules of ordered batches.

	// HoldReads makes reads wait for a hold.
	HoldReads
	// HoldWrites makes the prepares and accepts of others wait for a hold.
	HoldWrites
	// HoldUntilDurable keeps a hold until its write can be read.
	HoldUntilDurable
	// HoldPrefix ends an ordered batch before the first key that could not be held.
	HoldPrefix
	// CountHeld counts only the replicas that held the key from before the batch's first write until their own.
	CountHeld
	// ReportOrder gives a mutation whose order is not certain an unknown outcome.
	ReportOrder
	// HoldLeaves leaves held keys out of a promise for a whole partition.
	HoldLeaves
	// AwaitHolds makes a change of epoch or era wait for the holds that it would break.
	AwaitHolds
	// WholeFold records a batch's proposal as an attempt of all its mutations, also of those that changed nothing.
	WholeFold
	// BoundHolds keeps keys with large values out of a batch.
	BoundHolds
	// ResendHeld repeats a batch's write that a full link has refused, while its hold keeps the order.
	ResendHeld
	// FinishNoreply gives the noreply mutations of a batch more time when their deadline has passed.
	FinishNoreply
	// CapHoldLife keeps a batch's waits within the longest hold that a replica grants.
	CapHoldLife
	// AwaitQuorum tells the client's connection that a write failed for want of a quorum, so that noreply writes wait.
	AwaitQuorum

	// Rules of digests from leaf sums.

	// SumKnown reports a leaf's sum only once it covers the records of earlier runs.
	SumKnown
	// SumSettled reports no sum while a write of the leaf is under way.
	SumSettled
	// SumOfValue reports a sum with a value only if the key has not changed since that was read.
	SumOfValue
	// SumEqual takes a sum for a digest only if the replica of the value had the same.
	SumEqual
	// SumBefore believes an accept about the state that it replaces only if the proposer's replica had the same sum.
	SumBefore

	// Rules of base files.

	// BaseSync makes a file durable before a list names it.
	BaseSync
	// BaseListFirst removes a file only once a list without it is durable.
	BaseListFirst
	// BaseMarker leaves a marker in the table when a key of a base file is purged.
	BaseMarker
	// BaseAfterPurges attaches files only once the partition's earlier purges are in the table.
	BaseAfterPurges
	// BaseCache invalidates what is cached of a partition when files are attached or detached.
	BaseCache
	// BaseCurrent repeats a read if the partition's files have changed while it read the table.
	BaseCurrent
	// BaseKeepNewer dissolves a record only if the table has no row for its key.
	BaseKeepNewer
	// BaseAttached dissolves a file only while it is attached.
	BaseAttached
	// BaseGate stops a partition's writes while files are attached.
	BaseGate
	// BaseHigherBallot replaces the records that were written during a pull if a file holds a newer state.
	BaseHigherBallot
	// BaseSums counts a key that is both in a file and above it only once in its leaf's sum.
	BaseSums
	// BasePromise raises the fence and the promises to the highest ballot of attached files.
	BasePromise
	// BaseLookup makes Learn look keys up once files are attached.
	BaseLookup

	// Rules of serving a partition before it is loaded.

	// OriginRead looks up a key without a local record in the initial snapshot.
	OriginRead
	// OriginUnavailable refuses a request for a key that could not be fetched, rather than take it for absent.
	OriginUnavailable
	// OriginScan makes sums, transfers and listings wait for the partition.
	OriginScan
	// OriginPurge refuses purges in the partition.
	OriginPurge
	// OriginBelow stores a record of the snapshot only if its key has no local state.
	OriginBelow
	// OriginFence raises the fence to a stamp of the snapshot before its record is reported or stored.
	OriginFence
	// OriginClear ends the load of a partition that is cleared.
	OriginClear
)

// Has reports whether rule is in force, given the rules that are turned off.
func (off Rule) Has(rule Rule) bool { return !Disables(off, rule) }
