package keyspace

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync/atomic"
	"time"

	"kai/node/record"
)

// This file schedules the key-by-key flush of a cluster that is not upgraded yet; era.go has the other kind.
//
// As in memcached, each flush_all replaces a pending delayed one. Behind a load balancer the two may reach different
// nodes, so every flush_all first writes a random token to one replicated register. A delayed flush runs only if
// the register still holds its token. The timer itself lives in the process that received the command.

// flushRegister is the register's key. Its length makes it internal: clients cannot name it, and neither flush_all
// nor a restore touches it.
var flushRegister = record.CutoffKey()

// registerTries gives the register's partition about ten seconds to become available, like any other partition.
const registerTries = 8

// flushSchedule holds this node's pending delayed flush.
type flushSchedule struct {
	// lock keeps pending in the order of the register's writes. It is also held while a delayed flush runs, so that
	// a later flush_all is not acknowledged before that has finished. It is a channel so that waiters can give up.
	lock    chan struct{}
	pending atomic.Pointer[delayedFlush]
	changed chan struct{}
}

type delayedFlush struct {
	due   time.Time
	token string
}

func newFlushSchedule() flushSchedule {
	return flushSchedule{lock: make(chan struct{}, 1), changed: make(chan struct{}, 1)}
}

func (s *flushSchedule) locked(ctx context.Context, f func() error) error {
	select {
	case s.lock <- struct{}{}:
		defer func() { <-s.lock }()
		return f()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// FlushAll removes every key, now or after delay, and cancels any delayed flush that is pending in the cluster.
// Each removal is linearizable, but together they are not atomic.
func (k *Keyspace) FlushAll(ctx context.Context, delay time.Duration) error {
	return k.AnnouncedFlush(ctx, delay, func() {})
}

// AnnouncedFlush is FlushAll with a call of announce before anything is removed. Later writes already wait by then, so
// a slow announcement does not let the flush remove them.
func (k *Keyspace) AnnouncedFlush(ctx context.Context, delay time.Duration, announce func()) error {
	lift := func() {}
	if delay <= 0 {
		lift = k.barrier.raise(k.opts.RequestTimeout)
	}
	defer lift()
	announce()
	if c := k.cluster.Load(); k.usesEras(c) {
		if err := k.flushByEra(ctx, c, delay); err != nil || delay > 0 {
			return err
		}
		lift() // the flush is in effect, so writes need not wait for the reply
		return k.awaitNearestReaders(ctx, c)
	}
	next := &delayedFlush{due: time.Now().Add(delay), token: rand.Text()}
	err := k.schedule.locked(ctx, func() error {
		if _, err := k.useRegister(ctx, record.Op{Kind: record.Set, Value: []byte(next.token)}); err != nil {
			return fmt.Errorf("flush_all not started: %w", err)
		}
		if delay <= 0 {
			next = nil
		}
		k.schedule.pending.Store(next)
		select {
		case k.schedule.changed <- struct{}{}:
		default:
		}
		return nil
	})
	if err != nil || delay > 0 {
		return err
	}
	return k.flush(ctx)
}

// runSchedule executes delayed flushes until ctx ends.
func (k *Keyspace) runSchedule(ctx context.Context) {
	for ctx.Err() == nil {
		var due <-chan time.Time
		pending := k.schedule.pending.Load()
		if pending != nil {
			due = time.After(time.Until(pending.due))
		}
		select {
		case <-ctx.Done():
		case <-k.schedule.changed:
		case <-due:
			if err := k.schedule.locked(ctx, func() error { return k.flushIfLatest(ctx, pending) }); err != nil {
				k.opts.Logger.Error("delayed flush_all failed; send it again", "error", err)
			}
		}
	}
	if pending := k.schedule.pending.Load(); pending != nil {
		k.opts.Logger.Warn("delayed flush_all cancelled because the node is stopping; send it again if it is needed",
			"due", pending.due)
	}
}

func (k *Keyspace) flushIfLatest(ctx context.Context, f *delayedFlush) error {
	if !k.schedule.pending.CompareAndSwap(f, nil) {
		return nil
	}
	latest, err := k.useRegister(ctx, record.Op{Kind: record.Get})
	if err != nil {
		return fmt.Errorf("cannot check whether a later flush_all replaced it: %w", err)
	}
	if latest != f.token {
		k.opts.Logger.Info("delayed flush_all was replaced by a later one")
		return nil
	}
	return k.flush(ctx)
}

// useRegister runs op on the flush register and returns the value that it read, if any.
func (k *Keyspace) useRegister(ctx context.Context, op record.Op) (value string, err error) {
	s := k.Session()
	defer s.Close()
	op.Key = flushRegister
	r := retrier{keys: k, execute: s.Execute, tries: registerTries}
	err = r.decide(ctx, []record.Op{op}, func(_ record.Op, result record.Result, _ bool) error {
		if result.Status == record.Corrupt {
			return fmt.Errorf("the flush_all register is corrupt: %s", result.Detail)
		}
		value = string(result.Value)
		return nil
	})
	if err == nil && op.Mutates() {
		err = r.awaitInFlight(ctx)
	}
	return value, err
}
