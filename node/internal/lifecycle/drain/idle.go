package drain

import (
	"context"
	"errors"
	"time"

	"kai/backup"
	"kai/node/internal/base/beat"
)

var errClientWaits = errors.New("a client is waiting for the next start")

// idleStop holds the arguments of StopIdle.
type idleStop struct {
	signal      <-chan struct{}
	clientWaits func() bool
}

// StopIdle is Stop for a single node that the next client will start again. It reads back only the packs that are due,
// and ends optional work once clientWaits reports a connection in the supervisor's backlog. clientWaits is nil if the
// node cannot see such connections.
func (d *Drainer) StopIdle(ctx context.Context, signal <-chan struct{}, clientWaits func() bool) Result {
	return d.runStop(ctx, signal, &idleStop{signal: signal, clientWaits: clientWaits})
}

func (i *idleStop) signalled() bool {
	select {
	case <-i.signal:
		return true
	default:
		return false
	}
}

// awaited reports whether a client waits for the next start. After a signal, there may be no such start.
func (i *idleStop) awaited() bool { return i.clientWaits != nil && !i.signalled() && i.clientWaits() }

// optional returns the context for work that an idle stop can do without. Its cause is errClientWaits if it ends early.
func (s *stop) optional(ctx context.Context) (_ context.Context, release func()) {
	if s.idle == nil {
		return ctx, func() {}
	}
	return s.cancelWhen(ctx, s.idle.awaited, errClientWaits)
}

func (s *stop) cancelWhen(ctx context.Context, condition func() bool, cause error) (_ context.Context, release func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	if condition() {
		cancel(cause)
	}
	go func() {
		for beat.Sleep(ctx, s.o.Timing.Tick) {
			if condition() {
				cancel(cause)
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}

// increment takes a snapshot without reading back the packs that it reuses. An optional one may end with
// errClientWaits.
func (s *stop) increment(ctx context.Context, name string, turn func(int) time.Duration, optional bool) error {
	if optional {
		var release func()
		ctx, release = s.optional(ctx)
		defer release()
	}
	err := s.c.Snapshots.FinalIncrement(ctx, name, turn)
	if err != nil && errors.Is(context.Cause(ctx), errClientWaits) {
		return errClientWaits
	}
	return err
}

// readBackDue is the only read-back of an idle stop. A waiting client or a signal ends it. If the node cannot see
// waiting clients, it is brief.
func (s *stop) readBackDue(ctx context.Context, name string, turn func(int) time.Duration) (damaged bool) {
	limit := s.o.Timing.StepIn
	if deadline, ok := ctx.Deadline(); ok && s.idle.clientWaits != nil {
		limit = time.Until(deadline) / 2
	} else if ok {
		limit = min(limit, time.Until(deadline)/8)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	ctx, release := s.cancelWhen(ctx, func() bool { return s.idle.signalled() || s.idle.awaited() }, nil)
	defer release()
	return s.c.Snapshots.ReadBackDue(ctx, name, turn)
}

// uploadWhileIdle is upload for a node that does not hibernate. All of it is optional, because the next start has the
// same disk and continues the backups.
func (s *stop) uploadWhileIdle(ctx context.Context, name string, turn func(int) time.Duration) error {
	ctx, release := s.optional(ctx)
	defer release()
	take := func(name string) error {
		attempt := func() error { return s.c.Snapshots.FinalIncrement(ctx, name, turn) }
		return s.retry(ctx, "final snapshot failed; retrying", attempt)
	}
	err := take(name)
	if err == nil && s.readBackDue(ctx, name, turn) {
		err = take(backup.RepairName(name, 1))
	}
	if err != nil && errors.Is(context.Cause(ctx), errClientWaits) {
		return errClientWaits
	}
	return err
}
