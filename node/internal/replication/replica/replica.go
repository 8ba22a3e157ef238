// Package replica holds the rules one replica obeys: read, promise, accept (node/internal/replication/quorum/DESIGN.md,
// "The register"; CASPaxos, arXiv 1802.07000). Storage and the clock are injected, and it uses no network. It starts
// goroutines only for disk work that must not block the caller.
package replica

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"kai/node/internal/base/invariant"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/confirmed"
	"kai/node/internal/replication/receipt"
	"kai/node/internal/storage/changelog"
	"kai/node/internal/storage/damage"
	"kai/node/internal/wire/arrival"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// Configurations holds the configuration of every partition.
type Configurations interface {
	Configuration(p ring.Partition) ring.Configuration
	// Adopt takes c if it is newer; false if it was not. Only the replica calls it, once it serves.
	Adopt(p ring.Partition, c ring.Configuration) bool
}

// Options of New. Every function is required, unless its comment says otherwise.
type Options struct {
	Self           ring.NodeID
	Storage        Storage
	Journal        Journal
	Fence          *Fence
	Configurations Configurations
	// EncodeConfiguration is how a configuration is kept in the Journal, under ConfigurationName.
	EncodeConfiguration func(ring.Configuration) []byte
	Partitions          int
	// PromiseSlots is the size of a partition's table of promises: 256, 512 or 1,024.
	// Keys that share a slot share promises: safe, and costs a round trip now and then.
	PromiseSlots int
	// Refused tells which store errors mean that certainly nothing was done.
	Refused func(error) bool
	// NoRoom tells which of those say that the disk is full.
	NoRoom func(error) bool
	// PurgeAge, if there are snapshots, is how long dead records must have been here, as such, before this replica confirms that they may be forgotten: longer than the
	// newest snapshot is old. 0: for as long as they like; less: never. nil: there are none.
	PurgeAge func() time.Duration
	// Stored, if not nil, hears of each record that has become durable, before it is acknowledged. It must not block.
	Stored func(p ring.Partition, key []byte, b record.Ballot)
	// Attached, if not nil, hears of records that were stored together, unseen by Stored. It must not block.
	Attached func(p ring.Partition)
	// Confirmed says which records may answer a nearest read; nil for none.
	Confirmed *confirmed.Table
	// Arrivals keeps the Arrival of accepted proposals for later prepares; nil for none.
	Arrivals *arrival.Table
	// Reaches reports whether this node's link to another one works. It must not block.
	Reaches func(ring.NodeID) bool
	// ChangeIndexBytes is the memory for recent changes, which spare repair and snapshots a scan; 0 for none.
	ChangeIndexBytes int
	// Changes continues that index on the disk, back to the newest snapshot; nil for none.
	Changes *changelog.Log
	// QueueBytes bounds the calls that wait for the disk, and those that wait for the origin; 0 for 64 MiB.
	// The large values that they read at a time take a quarter as much.
	QueueBytes int
	// Wall tells the time that ballots are held against.
	Wall func() time.Time
	// Clock tells the time for expiry. It differs from Wall only after clocks have stepped.
	Clock  func() time.Time
	Logger *slog.Logger
}

// Replica answers the register's messages for one node. Safe for concurrent use.
type Replica struct {
	stripes   [stripes]stripe // first, for its cache lines
	notes     receipt.Log
	holds     holds
	opts      Options
	storage   Storage
	parts     []part
	voting    atomic.Bool
	sealed    atomic.Bool
	noReads   atomic.Bool
	commits   sync.Pool // of *commit
	answers   sync.Pool // of *message.Call, to answer with
	counters  Counters
	born      amount // see Born
	held      held
	history   history
	disk      diskQueue
	transfers transfers
	scanning  sync.Mutex // held by whoever scans a partition to learn the sums that an earlier life wrote
	purges    purges
	cleans    cleans
	damages   damages
	deferred  atomic.Pointer[deferred] // nil unless Defer was called

	confMu   sync.Mutex
	adopting map[ring.Partition]struct{} // their next configuration is on its way to the disk
}

// part is what every message to a partition asks.
type part struct {
	leaves atomic.Pointer[leaves]
	// floor is a promise for all keys: see Replica.floor.
	floor atomic.Pointer[record.Ballot]
	// serves is the epoch of the partition's configuration if this node is a replica by it, or 0 for "look closer". Written
	// under confMu.
	serves atomic.Uint32
	// changing keeps new holds away while the next configuration is adopted.
	changing atomic.Bool
	// withheld: see Withhold.
	withheld atomic.Bool
	// damage is a damage.Kind.
	damage atomic.Uint32
	// unloaded: see Defer.
	unloaded atomic.Bool
	// noFiles is set once Fill could not write base files. Later tries put the records one by one.
	noFiles atomic.Bool
	// mortals changes when a record is written, or met by the scan for the sums, that is dead, or that expires.
	mortals atomic.Uint32
	// mortalBytes counts the bytes that those writes have brought.
	mortalBytes atomic.Int64
	// newest is the time of the newest ballot accepted in this life, in ticks, or up to newestStep less.
	newest atomic.Uint64
}

// Counters count what the replica answered, since start.
type Counters struct {
	Reads, Prepares, Accepts, Nacks, ClockRejects, WrongEpochs, Corrupt, DiskReads atomic.Uint64
}

// New makes a replica that votes.
func New(opts Options) *Replica {
	if n := opts.PromiseSlots; n != message.Leaves && n != 2*message.Leaves && n != leafSlots*message.Leaves {
		panic(fmt.Sprintf("replica: PromiseSlots is %d; it must be %d, %d or %d", n, message.Leaves, 2*message.Leaves, leafSlots*message.Leaves))
	}
	r := &Replica{opts: opts, storage: opts.Storage,
		parts: make([]part, opts.Partitions), adopting: map[ring.Partition]struct{}{},
		transfers: newTransfers(opts.Partitions), purges: newPurges(opts.Partitions), cleans: newCleans(opts.Partitions), held: newHeld(opts.Partitions)}
	if opts.PurgeAge != nil {
		for p := range r.parts { // nobody knows of an earlier life
			r.purges.late[p].Store(opts.Wall().UnixNano())
		}
	}
	r.opts.QueueBytes = cmp.Or(opts.QueueBytes, maxQueuedBytes)
	r.history.init(opts.Partitions, opts.ChangeIndexBytes)
	if opts.Stored == nil {
		r.opts.Stored = func(ring.Partition, []byte, record.Ballot) {}
	}
	if opts.Attached == nil {
		r.opts.Attached = func(ring.Partition) {}
	}
	r.disk.large = semaphore.NewWeighted(r.largeBudget())
	r.commits.New = func() any { return &commit{r: r} }
	r.answers.New = func() any { return new(message.Call) }
	r.voting.Store(true)
	r.watchDamage()
	return r
}

// SetVoting says whether the replica takes part. One that does not answers NotVoting.
func (r *Replica) SetVoting(on bool) { r.voting.Store(on) }

// Healthy reports whether the replica takes part.
func (r *Replica) Healthy() bool { return r.voting.Load() }

// Seal has the replica take no proposals any more, and forget nothing; it still tells what it holds. When it returns, what it took before is
// durable. It blocks for that.
func (r *Replica) Seal() error {
	r.sealed.Store(true)
	return r.flush()
}

// Unseal takes Seal back.
func (r *Replica) Unseal() { r.sealed.Store(false) }

// RefuseReads makes a sealed replica refuse reads of keys too. It still answers Sums and Transfer, for snapshots.
func (r *Replica) RefuseReads(on bool) { r.noReads.Store(on) }

// proposal reports whether a message of that kind may change what is accepted, promised or forgotten.
func proposal(k message.Kind) bool {
	return k == message.Prepare || k == message.PrepareAll || k == message.Accept || k == message.Purge
}

// Counters returns the replica's counters.
func (r *Replica) Counters() *Counters { return &r.counters }

// Flush has nothing to push out: a local replica answers as it is asked.
func (r *Replica) Flush() {}

// Send answers call: at once, or when the store has committed, or, if that takes a disk read, on
// another goroutine. It does not block, and keeps nothing of call.
func (r *Replica) Send(call *message.Call) { r.send(call, false) }

// send is Send; patient says that this goroutine may wait for the disk.
func (r *Replica) send(call *message.Call, patient bool) {
	switch {
	case call.Kind == message.Receipts: // notes are facts, whatever the state of this replica
		call.Reply = message.Reply{Status: message.OK, Items: r.notes.Answer(call.Hash, call.Request.Items)}
		call.Completion.Done(call)
		return
	case r.cannotReach(&call.Request):
		call.Reply = message.Reply{Status: message.Busy}
		call.Completion.Done(call)
		return
	case call.Kind == message.Accept && !patient: // even if it is refused, another replica may accept it
		r.notes.Add(call.Hash, call.Request.Items)
	}
	if call.Era > r.Era() && !r.enterEra(call, patient) {
		return
	}
	if call.Hold && call.Kind == message.Prepare && r.refuseLargeUnread(call, patient) {
		call.Completion.Done(call)
		return
	}
	if patient && (call.Kind == message.Prepare || call.Kind == message.Accept) {
		reserved, refused := r.preload(call)
		if refused {
			call.Completion.Done(call)
			return
		}
		defer r.releaseLarge(reserved)
	}
	if !r.admit(call) {
		call.Completion.Done(call)
		return
	}
	once := uint64(1)
	if patient {
		once = 0 // it was counted when it came
	}
	switch call.Kind {
	case message.Read:
		r.counters.Reads.Add(once)
		r.read(call, patient)
	case message.ReadMany:
		r.readMany(call, patient)
	case message.Prepare:
		r.counters.Prepares.Add(once)
		r.prepare(call, patient)
	case message.Accept:
		r.counters.Accepts.Add(once)
		if call.Touch {
			r.touch(call, patient)
		} else {
			r.accept(call, patient)
		}
	case message.Release:
		call.Held = r.endHold(call.Hash, call.Request.Ballot, placed)
		call.Completion.Done(call)
	case message.Configure:
		r.configure(call)
	case message.Transfer:
		r.transfer(call, patient)
	case message.Sums:
		r.sumsOf(call, patient)
	case message.History:
		r.answerHistory(call, patient)
	case message.Fetch:
		r.fetch(call, patient)
	case message.Pulled:
		r.answerPulled(call)
	case message.PrepareAll:
		r.counters.Prepares.Add(once)
		r.prepareAll(call, patient)
	case message.Purge:
		r.purge(call, patient)
	case message.List:
		r.list(call, patient)
	case message.Eras:
		r.tellEra(call)
		call.Completion.Done(call)
	default:
		call.Reply = message.Reply{Status: message.Invalid}
		call.Completion.Done(call)
	}
}

// admit checks what comes before the register's own rules; on false the reply is filled.
func (r *Replica) admit(call *message.Call) bool {
	call.Reply = message.Reply{Status: message.OK}
	if call.Kind == message.Configure || call.Kind == message.ReadMany {
		switch {
		case int(call.Partition) >= len(r.parts):
			call.Reply.Status = message.Invalid
		case !r.voting.Load(), call.Kind == message.ReadMany && r.sealed.Load() && r.noReads.Load():
			call.Reply.Status = message.NotVoting
			if call.Kind == message.Configure {
				// It never votes again in this life, so its disk need not know; but it coordinates, and drives moves, which takes the configurations of now.
				r.opts.Configurations.Adopt(call.Partition, call.Request.Configuration)
			}
		}
		return call.Reply.Status == message.OK
	}
	switch s := r.serveCall(call); s {
	case message.OK:
		if r.sealed.Load() && (proposal(call.Kind) || readsKeys(call.Kind) && r.noReads.Load()) {
			call.Reply.Status = message.NotVoting
			return false
		}
		return true
	case message.WrongEpoch:
		call.Reply = message.Reply{Status: s, Configuration: r.opts.Configurations.Configuration(call.Partition)}
	default:
		call.Reply.Status = s
	}
	return false
}

// serve says OK if this replica takes requests of that epoch for a key of that length in partition p.
func (r *Replica) serve(p ring.Partition, epoch uint32, key int) message.Status {
	s := r.follows(p, epoch, key)
	if s == message.OK && r.Withheld(p) && key <= record.MaxKey {
		return message.NotVoting
	}
	if s == message.OK && r.hasLost(p) {
		return message.Corrupt
	}
	return s
}

// follows is serve without regard to Withhold and Damage.
func (r *Replica) follows(p ring.Partition, epoch uint32, key int) message.Status {
	if !r.voting.Load() {
		return message.NotVoting
	}
	if int(p) >= len(r.parts) || key > record.MaxInternalKey {
		return message.Invalid
	}
	if invariant.Enabled {
		r.checkServes(p)
	}
	if epoch != 0 && epoch == r.parts[p].serves.Load() {
		return message.OK
	}
	r.confMu.Lock()
	conf := r.opts.Configurations.Configuration(p)
	_, running := r.cleans.running[p]
	switch {
	case running:
	case r.unclean(p, conf):
		running = true
		r.cleans.running[p] = struct{}{}
		go r.cleanLate(p, conf)
	case conf.Has(r.opts.Self):
		r.parts[p].serves.Store(conf.Epoch)
	}
	r.confMu.Unlock()
	if running {
		return message.Busy
	}
	if epoch != conf.Epoch {
		r.counters.WrongEpochs.Add(1)
		return message.WrongEpoch
	}
	if !conf.Has(r.opts.Self) {
		return message.NotReplica
	}
	return message.OK
}

// refuse turns a store error into a status.
func (r *Replica) refuse(call *message.Call, err error) {
	if r.opts.NoRoom(err) {
		call.Reply.SayNoRoom()
		return
	}
	call.Reply.Record = nil
	call.Reply.Status = r.fault(call.Partition, err)
}

// fault is the status for a store error, and what follows from it.
func (r *Replica) fault(p ring.Partition, err error) message.Status {
	switch {
	case errors.Is(err, damage.ErrLost): // the store has reported it
		return message.Corrupt
	case isCorrupt(err):
		r.counters.Corrupt.Add(1)
		r.opts.Logger.Error("corrupt record; it is repaired from other replicas, but check the disk",
			"partition", p, "error", err)
		return message.Corrupt
	case r.opts.Refused(err) || errors.Is(err, errNotPurged) || errors.Is(err, errNotLoaded) ||
		errors.Is(err, errNotPromised):
		return message.Busy
	}
	// The write may or may not be on disk, and the store takes no more: whatever this replica would
	// say from now on could be forgotten, so it says nothing.
	r.voting.Store(false)
	r.opts.Logger.Error("store failed, this node stops voting; repair the disk and restart the node", "error", err)
	return message.TimedOut
}
