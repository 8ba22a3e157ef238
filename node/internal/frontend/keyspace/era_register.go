package keyspace

import (
	"context"
	"fmt"
	"time"

	"github.com/cenkalti/backoff/v7"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// The flush register decides which flushes happen, and in what order. Every node watches it, so that an interrupted
// flush is completed or ruled out within seconds, whichever nodes have stopped.

// flushRegister is the register's key. Its length makes it internal: clients cannot name it, and neither flush_all
// nor a restore touches it.
var flushRegister = record.CutoffKey()

// registerTries gives the register's partition about ten seconds to become available, like any other partition.
const registerTries = 8

// readRegister returns the chosen value of the flush register.
func (k *Keyspace) readRegister(ctx context.Context) (stored record.Cutoff, err error) {
	s := k.Session()
	defer s.Close()
	r := retrier{keys: k, execute: s.Execute, tries: registerTries}
	get := []record.Op{{Kind: record.Get, Key: flushRegister}}
	err = r.decide(ctx, get, func(_ record.Op, result record.Result, _ bool) error {
		if result.Status == record.Corrupt {
			return fmt.Errorf("the flush_all register is corrupt: %s", result.Detail)
		}
		stored = record.ParseCutoff(result.Value)
		return nil
	})
	return stored, err
}

// retryBriefly repeats try until it succeeds, ctx ends or registerPatience has passed. It returns the last error of
// try rather than that of ctx.
func retryBriefly[T any](ctx context.Context, try func() (T, error)) (T, error) {
	var last error
	result, err := backoff.Retry(ctx, func() (result T, err error) {
		result, last = try()
		return result, last
	}, backoff.WithMaxElapsedTime(registerPatience), backoff.WithBackOff(&backoff.ExponentialBackOff{
		InitialInterval: 2 * time.Millisecond, Multiplier: 2, MaxInterval: time.Second,
	}))
	if err != nil && ctx.Err() != nil && last != nil {
		return result, last
	}
	return result, backoff.LastError(err)
}

// updateCutoff applies change to the flush register atomically, and adopts the result. change must be idempotent,
// because it is repeated after an unknown outcome. A write that is still in flight then fails on its cas token.
//
// With announce, the write follows one that marks the register as Announced. A node that dies can leave its write on a
// minority, from where a later read could make it chosen. The mark makes the other nodes overwrite it.
func (k *Keyspace) updateCutoff(
	ctx context.Context, c *Cluster, announce bool, change func(record.Cutoff) record.Cutoff,
) (record.Cutoff, error) {
	s := k.Session()
	defer s.Close()
	execute := func(op record.Op) record.Result {
		var results [1]record.Result
		op.Key = flushRegister
		s.Execute([]record.Op{op}, results[:])
		return results[0]
	}
	return retryBriefly(ctx, func() (next record.Cutoff, err error) {
		if _, err := k.writable(); err != nil {
			return next, backoff.Permanent(err)
		}
		result := execute(record.Op{Kind: record.Get})
		for (result.Status == record.Found || result.Status == record.NotFound) && ctx.Err() == nil {
			stored := record.ParseCutoff(result.Value)
			state := k.adopt(c, stored)
			current := stored
			if current.Announced = false; state.Sequence > stored.Sequence { // as after a recovery
				current = state.Cutoff
			}
			next = change(current)
			changed := !sameCutoff(next, current)
			if changed {
				next.Sequence = current.Sequence + 1
			}
			if changed && announce && !stored.Announced {
				next = current
				next.Announced = true
			}
			if sameCutoff(next, stored) {
				return next, nil
			}
			write := record.Op{Kind: record.CompareAndSwap, CAS: result.CAS, Value: next.Encode()}
			if result.Status == record.NotFound {
				write.Kind = record.Add
			}
			if result = execute(write); result.Status != record.Stored {
				break
			}
			if !next.Announced {
				k.adopt(c, next)
				return next, nil
			}
			result = execute(record.Op{Kind: record.Get})
		}
		return next, fmt.Errorf("cannot update the flush register (%s %s): check kai status, then try again",
			result.Status, result.Detail)
	})
}

// registerWatcher is the state of watchRegister.
type registerWatcher struct {
	keys *Keyspace
	// announced is when this node first read the register as Announced, or zero if it last read it otherwise.
	announced time.Time
}

// watchRegister runs until ctx ends.
func (k *Keyspace) watchRegister(ctx context.Context) {
	w, failing := registerWatcher{keys: k}, false
	for turn := 0; ctx.Err() == nil; turn++ {
		if c := k.cluster.Load(); c != nil && !k.opts.Gate.Closed() {
			err := w.look(ctx, c, turn)
			if err != nil && !failing && ctx.Err() == nil {
				k.opts.Logger.Warn("cannot complete a delayed or interrupted flush_all; retrying", "error", err)
			}
			failing = err != nil
		}
		pause(ctx, k.opts.Tick, k.flushes.wakeRegister)
	}
}

func (w *registerWatcher) look(ctx context.Context, c *Cluster, turn int) error {
	k := w.keys
	s := k.flushes.get()
	if w.announced.IsZero() && sameCutoff(k.advance(c, s.Cutoff), s.Cutoff) {
		if hint, ok := c.glance(turn); !ok || sameCutoff(hint, s.Cutoff) {
			return nil
		}
	}
	stored, err := k.readRegister(ctx)
	if err != nil {
		return fmt.Errorf("cannot read the flush register: %w", err)
	}
	s = k.adopt(c, stored)
	switch {
	case !stored.Announced:
		w.announced = time.Time{}
	case w.announced.IsZero():
		w.announced = time.Now()
	}
	if stored.Announced && time.Since(w.announced) < k.opts.Tick || sameCutoff(k.advance(c, s.Cutoff), stored) {
		return nil
	}
	_, err = k.updateCutoff(ctx, c, false, func(old record.Cutoff) record.Cutoff { return k.advance(c, old) })
	return err
}

// advance returns what the register should say instead of old, given what has happened since it was written.
func (k *Keyspace) advance(c *Cluster, old record.Cutoff) record.Cutoff {
	switch {
	case old.Delay == 0:
	case old.Next == 0: // stored below cluster version 3, where a pending flush had no era
		if old.Era < c.era() { // a recovery has brought back a flush that already ran or was cancelled
			return record.Cutoff{Era: c.era()}
		}
		old.Next, old.Sequence = max(record.EraAfter(old.Due.Add(cutoffMargin)), old.Era+1), old.Sequence+1
	case old.Next <= c.era(): // it has run
		return record.Cutoff{Era: old.Next}
	}
	return old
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
	reply := replicas.Ask(context.Background(), c.Peers(id), message.Request{
		Kind: message.Read, Partition: p, Epoch: conf.Epoch, Era: c.era(), Hash: hash, Key: flushRegister,
		Timeout: eraTimeout,
	})
	c.Eras.EnterEra(reply.LaterEra)
	var r record.Record
	if len(reply.Record) > 0 {
		record.View(reply.Record, &r)
	}
	return record.ParseCutoff(r.Value), reply.Status == message.OK
}
