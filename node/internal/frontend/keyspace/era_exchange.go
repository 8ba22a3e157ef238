package keyspace

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// Nodes exchange their flush states directly. A flush_all is acknowledged only when a write quorum of every partition
// has stored its state. An exchange with N-W+1 members of any one partition therefore finds every acknowledged flush,
// so a node that can serve a request can also learn what is flushed.

// confirmTimeout bounds the exchange for which a request waits while too few members are healthy.
const confirmTimeout = 250 * time.Millisecond

var (
	errFlushDue    = errors.New("a delayed flush_all is due, and too few nodes answer to confirm it")
	errUnconfirmed = errors.New("too few nodes answer to rule out a flush_all that is due")
)

// stateNote is the Items of a FlushState message, in both directions.
type stateNote struct {
	cutoff record.Cutoff
	era    uint32
	// left is the time until the pending flush, and horizon the sender's Cluster.Horizon.
	left    time.Duration
	horizon time.Time
	// store asks the receiver to answer only when its state is on its disk.
	store bool
}

const stateNoteHeader = 21

func (n stateNote) encode() []byte {
	b := binary.LittleEndian.AppendUint32(nil, n.era)
	b = binary.LittleEndian.AppendUint64(b, uint64(n.left))
	b = binary.LittleEndian.AppendUint64(b, uint64(n.horizon.UnixMicro()))
	if b = append(b, 0); n.store {
		b[stateNoteHeader-1] = 1
	}
	return append(b, n.cutoff.Encode()...)
}

func parseStateNote(b []byte) (n stateNote, ok bool) {
	if len(b) < stateNoteHeader {
		return n, false
	}
	return stateNote{
		era: binary.LittleEndian.Uint32(b), left: time.Duration(binary.LittleEndian.Uint64(b[4:])),
		horizon: time.UnixMicro(int64(binary.LittleEndian.Uint64(b[12:]))), store: b[stateNoteHeader-1]&1 != 0,
		cutoff: record.ParseCutoff(b[stateNoteHeader:]),
	}, true
}

// ownNote describes this node. k.flushes.mu is held, so that the era and the state belong together.
func (k *Keyspace) ownNote(c *Cluster) stateNote {
	s := k.flushes.state
	n := stateNote{cutoff: s.Cutoff, era: c.era(), horizon: c.Horizon()}
	n.left = s.Delay
	if now, checked := k.flushClock(); checked && s.Delay > 0 {
		n.left = s.at.Sub(now)
	}
	return n
}

// takeNote merges another node's state. The era of a node that has not heard of the latest recovery does not count.
func (k *Keyspace) takeNote(c *Cluster, n stateNote) {
	k.update(c, func(s *flushState) {
		if n.cutoff.Sequence > 0 {
			s.merge(n.cutoff, k.deadline(n.cutoff, n.left))
		}
		if recoveries(n.cutoff) == recoveries(s.Cutoff) {
			s.enter(c, n.era)
		}
	})
}

// answerExchange serves a FlushState message. It does not block.
func (k *Keyspace) answerExchange(c *Cluster, call *message.Call) {
	theirs, ok := parseStateNote(call.Request.Items)
	if !ok {
		call.Reply = message.Reply{Status: message.Invalid}
		call.Completion.Done(call)
		return
	}
	k.takeNote(c, theirs)
	k.offerState(c, theirs.store, call.Keep())
}

// offerState completes call with this node's state. Only the status OK counts towards a quorum. A node that
// cannot say when its pending flush is due does not count.
func (k *Keyspace) offerState(c *Cluster, store bool, call *message.Call) {
	_, checked := k.flushClock()
	voting := c.Peers(k.opts.Self).Healthy()
	k.flushes.mu.Lock()
	voting = voting && (checked || !k.flushes.state.awaits(c.era()))
	call.Reply = message.Reply{Status: message.OK, Items: k.ownNote(c).encode()}
	if store && voting {
		defer k.flushes.mu.Unlock()
		k.storeState(c, func(err error) {
			if err != nil {
				call.Reply.Status = message.Busy
			}
			go call.Completion.Done(call) // the store may call this with the lock held
		})
		return
	}
	k.flushes.mu.Unlock()
	if !voting {
		call.Reply.Status = message.NotVoting
	}
	call.Completion.Done(call)
}

// answers is the result of an exchange.
type answers struct {
	status   map[ring.NodeID]message.Status
	horizons []time.Time
}

// counts reports whether a node's answer counts towards a quorum.
func (a *answers) counts(id ring.NodeID) bool { return a.status[id] == message.OK }

// exchange sends this node's state to nodes, which may include itself, and merges their answers until enough accepts
// them. It reports false if all have answered or timed out before that.
func (k *Keyspace) exchange(
	c *Cluster, nodes []ring.NodeID, store bool, timeout time.Duration, enough func(*answers) bool,
) (*answers, bool) {
	k.flushes.mu.Lock()
	note := k.ownNote(c)
	k.flushes.mu.Unlock()
	note.store = store
	request := message.Request{Kind: message.FlushState, Items: note.encode(), Timeout: timeout}
	peers := replicas.Route(k.opts.Self, func(call *message.Call) { k.offerState(c, store, call) }, c.Peers)
	nodes = slices.Compact(slices.Sorted(slices.Values(nodes)))
	a := &answers{status: map[ring.NodeID]message.Status{}}
	for from, reply := range replicas.AskEach(context.Background(), peers, nodes, request) {
		a.status[from] = reply.Status
		if theirs, ok := parseStateNote(reply.Items); ok {
			a.horizons = append(a.horizons, theirs.horizon)
			if from != k.opts.Self {
				k.takeNote(c, theirs)
			}
		}
		if enough(a) {
			return a, true
		}
	}
	return a, false
}

// configurations returns the configuration of every partition, and all their members.
func (c *Cluster) configurations() (confs []ring.Configuration, members []ring.NodeID) {
	for p := range ring.Partition(c.Partitions) {
		confs = append(confs, c.Table.Configuration(p))
	}
	return confs, replicas.Nodes(confs...)
}

// broadcast exchanges states with all nodes, and succeeds once a write quorum of every partition has answered.
func (k *Keyspace) broadcast(ctx context.Context, c *Cluster, store bool) (*answers, error) {
	return retryBriefly(ctx, func() (*answers, error) {
		confs, members := c.configurations()
		a, ok := k.exchange(c, append(members, c.Nodes()...), store, eraTimeout, func(a *answers) bool {
			for len(confs) > 0 && replicas.Write.MetJointly(c.Quorum, confs[0], a.counts) {
				confs = confs[1:]
			}
			return len(confs) == 0
		})
		if !ok {
			return nil, errors.New("too few replicas of a partition answered: check kai status, then try again")
		}
		return a, nil
	})
}

// confirm exchanges states with the members of some partitions. If enough members of one answer, the state is current,
// and a delayed flush that was due before the exchange began has not been cancelled: confirm runs it.
func (k *Keyspace) confirm(c *Cluster, timeout time.Duration, partitions ...ring.Partition) bool {
	var confs []ring.Configuration
	for _, p := range partitions {
		confs = append(confs, c.Table.Configuration(p))
	}
	began, checked := k.flushClock()
	began = began.Round(0)
	_, ok := k.exchange(c, replicas.Nodes(confs...), false, timeout, func(a *answers) bool {
		return slices.ContainsFunc(confs, func(conf ring.Configuration) bool {
			return replicas.Cover.MetJointly(c.Quorum, conf, a.counts)
		})
	})
	k.update(c, func(s *flushState) {
		if ok = ok && (checked || !s.awaits(c.era())); !ok {
			return
		}
		k.flushes.confirmed = began
		if s.awaits(c.era()) && !began.Before(s.at) && !k.opts.Gate.Closed() {
			s.enter(c, s.Next)
			k.flushes.wake()
		}
	})
	return ok
}

// trustsState reports whether requests may run without confirmState. It is called for every batch.
func (k *Keyspace) trustsState() bool {
	until := k.flushes.trusted.Load()
	return until == math.MaxInt64 || k.opts.Wall().UnixNano() < until
}

// confirmFor is confirmState for the partitions of ops. Kai's own keys are never flushed, so they need no confirmation.
func (k *Keyspace) confirmFor(c *Cluster, ops []record.Op) error {
	var partitions []ring.Partition
	for i := range ops {
		partitions = append(partitions, ring.PartitionOf(ring.Hash(ops[i].Key), c.Partitions))
	}
	err := k.confirmState(c, partitions...)
	if errors.Is(err, errUnconfirmed) && record.Internal(ops[0].Key) {
		return nil
	}
	return err
}

// confirmState precedes requests to partitions if the node has just started, has been out of touch, or knows of a flush
// that is due. The requests cannot find such a flush by themselves: replicas answer in the old era until some node has
// run it. They must not follow a failed exchange either, because their quorum may have returned since.
func (k *Keyspace) confirmState(c *Cluster, partitions ...ring.Partition) error {
	overdue := func() bool {
		s := k.flushes.get()
		return s.awaits(c.era()) && !k.opts.Wall().Before(s.at)
	}
	if !overdue() && !k.confirm(c, c.patience(partitions), partitions...) && !k.trustsState() {
		return errUnconfirmed
	}
	for range 2 { // the first exchange may reveal another flush that is due
		if overdue() && !k.confirm(c, eraTimeout, partitions...) && overdue() {
			return errFlushDue
		}
		if why := k.opts.Gate.Refusal(); why != nil && overdue() {
			return why // the flush cannot run, and a read could still succeed
		}
	}
	k.update(c, func(*flushState) {}) // the era may have arrived with a request
	return nil
}

// patience returns how long a request waits for an exchange with the members of partitions.
func (c *Cluster) patience(partitions []ring.Partition) time.Duration {
	healthy := func(id ring.NodeID) bool { return c.Peers(id).Healthy() }
	for _, p := range partitions {
		if replicas.Cover.MetJointly(c.Quorum, c.Table.Configuration(p), healthy) {
			return eraTimeout
		}
	}
	return confirmTimeout
}

// watchPeers keeps the state confirmed, so that requests rarely wait for that, and runs delayed flushes.
func (k *Keyspace) watchPeers(ctx context.Context) {
	for turn := 0; ctx.Err() == nil; turn++ {
		wait := k.opts.Tick
		if c := k.cluster.Load(); c != nil {
			k.confirm(c, eraTimeout, ring.Partition(turn%c.Partitions))
			if k.flushes.trusted.Load() != math.MaxInt64 {
				wait /= 2 // the trust lasts for one tick
			}
			if s := k.flushes.get(); s.awaits(c.era()) && k.opts.Wall().Before(s.at) {
				wait = min(wait, s.at.Sub(k.opts.Wall()))
			}
		}
		pause(ctx, wait, k.flushes.wakePeers)
	}
}

// pause waits for d, a signal on wake, or the end of ctx.
func pause(ctx context.Context, d time.Duration, wake <-chan struct{}) {
	select {
	case <-ctx.Done():
	case <-wake:
	case <-time.After(d):
	}
}
