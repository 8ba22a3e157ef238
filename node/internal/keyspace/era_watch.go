package keyspace

import (
	"context"
	"encoding/binary"
	"fmt"
	"sync"
	"time"

	"kai/node/internal/cluster"
	"kai/node/internal/mutant"
	"kai/node/message"
	"kai/node/record"
	"kai/node/ring"
)

// Every node watches the flush register, so that a delayed flush runs, and an interrupted one completes, whichever
// nodes have stopped since.

const (
	// pendingMeta names the stored pendingFlush.
	pendingMeta = "delayed flush"
	// maxSkew is how far clocks may differ; see docs/consistency.md.
	maxSkew = 10 * time.Second
)

// pendingFlush is a delayed flush and this node's deadline for it.
type pendingFlush struct {
	due time.Time // identifies it; by the clock of the node that received it
	at  time.Time // by this node's clock, and never before the delay has passed
}

// eraWatcher holds the delayed flush that this node knows of.
type eraWatcher struct {
	storing chan struct{} // held while pending is replaced, so that the last one stored is the one in memory
	changed chan struct{}

	mu      sync.Mutex
	pending pendingFlush // zero for none
	own     time.Time    // the due time of the latest delayed flush that this node received
}

func (w *eraWatcher) received(due time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.own = due
}

func (w *eraWatcher) state() (pending pendingFlush, own time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.pending, w.own
}

func (w *eraWatcher) set(pending pendingFlush) {
	w.mu.Lock()
	w.pending = pending
	w.mu.Unlock()
	w.wake()
}

func (w *eraWatcher) wake() {
	select {
	case w.changed <- struct{}{}:
	default:
	}
}

// notePending takes a value of the register, and stores this node's deadline for its pending flush. Only the node
// that received the flush can trust the due time. The others count the delay from when they first see it, which is
// never too early, and leave the receiver a moment to run it alone.
func (k *Keyspace) notePending(ctx context.Context, c *Cluster, cutoff record.Cutoff) error {
	w := &k.watcher
	select {
	case w.storing <- struct{}{}:
		defer func() { <-w.storing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	pending, own := w.state()
	if pending.due.Equal(cutoff.Due) {
		return nil
	}
	if pending.due.Equal(own) && k.opts.Wall().Before(pending.at) {
		k.opts.Logger.Info("delayed flush_all was replaced by a later one")
	}
	pending = pendingFlush{due: cutoff.Due, at: cutoff.Due}
	var stored []byte
	if cutoff.Delay > 0 {
		if !cutoff.Due.Equal(own) && !mutant.Disables(k.opts.Without, RuleOwnClock) {
			pending.at = k.opts.Wall().Add(cutoff.Delay + k.opts.Tick).Round(0)
			if latest := cutoff.Due.Add(maxSkew); latest.Before(pending.at) {
				pending.at = latest
			}
		}
		stored = binary.BigEndian.AppendUint64(stored, uint64(pending.due.UnixMicro()))
		stored = binary.BigEndian.AppendUint64(stored, uint64(pending.at.UnixMicro()))
	}
	w.set(pending)
	// Without the stored deadline the flush still runs after a restart, up to maxSkew late.
	bounded, cancel := context.WithTimeout(ctx, eraTimeout)
	defer cancel()
	if err := cluster.PutMeta(bounded, c.Meta, pendingMeta, stored); err != nil && ctx.Err() == nil {
		k.opts.Logger.Warn("cannot store the time of a delayed flush_all; check the disk", "error", err)
	}
	return nil
}

// loadPending restores the deadline that an earlier process stored.
func (k *Keyspace) loadPending(c *Cluster) {
	if b, err := c.Meta.Meta(pendingMeta); err == nil && len(b) == 16 {
		at := func(b []byte) time.Time { return time.UnixMicro(int64(binary.BigEndian.Uint64(b))) }
		k.watcher.set(pendingFlush{due: at(b), at: at(b[8:])})
	}
}

// watchEras runs until ctx ends.
func (k *Keyspace) watchEras(ctx context.Context) {
	failing := false
	for turn := 0; ; turn++ {
		wait := k.opts.Tick
		if c := k.cluster.Load(); k.usesEras(c) && !k.opts.Gate.Closed() {
			err := k.watchOnce(ctx, c, turn)
			if err != nil && !failing && ctx.Err() == nil {
				k.opts.Logger.Warn("cannot complete a delayed or interrupted flush_all; retrying", "error", err)
			}
			failing = err != nil
			if pending, _ := k.watcher.state(); !failing && !pending.at.IsZero() {
				wait = min(wait, pending.at.Sub(k.opts.Wall()))
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-k.watcher.changed:
		case <-time.After(wait):
		}
	}
}

func (k *Keyspace) watchOnce(ctx context.Context, c *Cluster, turn int) error {
	pending, _ := k.watcher.state()
	due := !pending.at.IsZero() && !k.opts.Wall().Before(pending.at)
	if !due {
		if c.era() > 0 { // reaches a node that missed a flush even if the register's partition is lost
			go func() { _ = k.LearnEra(ring.Partition(turn % c.Partitions)) }()
		}
		if hint, ok := c.glance(turn); !ok || hint.Era <= c.era() && hint.Due.Equal(pending.due) {
			return nil
		}
	}
	cutoff, err := k.readCutoff(ctx)
	if err != nil {
		return err
	}
	isPending := func(cutoff record.Cutoff) bool {
		return cutoff.Due.Equal(pending.due) || mutant.Disables(k.opts.Without, RuleLatestFlush)
	}
	if due && isPending(cutoff) {
		if err := k.startEra(ctx, c, isPending); err != nil {
			return err
		}
		if cutoff, err = k.readCutoff(ctx); err != nil {
			return err
		}
	}
	c.Eras.EnterEra(cutoff.Era)
	if !due && !pending.at.IsZero() && mutant.Disables(k.opts.Without, RuleLatestFlush) {
		return nil
	}
	return k.notePending(ctx, c, cutoff)
}

func (k *Keyspace) readCutoff(ctx context.Context) (record.Cutoff, error) {
	value, err := k.useRegister(ctx, record.Op{Kind: record.Get})
	if err != nil {
		return record.Cutoff{}, fmt.Errorf("cannot read the flush register: %w", err)
	}
	return record.ParseCutoff([]byte(value)), nil
}

// glance exchanges eras with one of the register's replicas, and returns its copy. That may be stale or never
// chosen, so it only shows whether a get is worthwhile.
func (c *Cluster) glance(turn int) (hint record.Cutoff, ok bool) {
	hash := ring.Hash(flushRegister)
	p := ring.PartitionOf(hash, c.Partitions)
	conf := c.Table.Configuration(p)
	id := conf.Members[turn%len(conf.Members)]
	if !c.Peers(id).Healthy() {
		return hint, false
	}
	replies := make(chan message.Reply, 1)
	c.ask(id, message.Request{
		Kind: message.Read, Partition: p, Epoch: conf.Epoch, Era: c.era(), Hash: hash, Key: flushRegister,
		Timeout: eraTimeout,
	}, replies)
	reply := <-replies
	c.Eras.EnterEra(reply.LaterEra)
	var r record.Record
	if len(reply.Record) > 0 {
		record.View(reply.Record, &r)
	}
	return record.ParseCutoff(r.Value), reply.Status == message.OK
}
