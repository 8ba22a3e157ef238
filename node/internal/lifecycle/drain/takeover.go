package drain

import (
	"context"
	"errors"
	"sync"
	"time"

	"kai/backup"
)

// readThrough is the background read of one hibernation's snapshot. It must not block the sleeper, which keeps looking
// for returning nodes meanwhile.
type readThrough struct {
	workers sync.WaitGroup
	cancel  context.CancelFunc
	done    chan struct{} // nil before the read has started
	// These are valid once done is closed.
	err   error
	ended time.Time
	took  time.Duration
}

// result starts the read if necessary, and reports whether it has ended. A read that failed for another reason than
// damage starts again at the next call. An operator may repair damage, so such a read is repeated too, but after at
// least pause and for at most a twentieth of the time.
func (r *readThrough) result(ctx context.Context, h Hibernations, pause time.Duration) (ended bool, err error) {
	if r.done == nil {
		ctx, r.cancel = context.WithCancel(context.WithoutCancel(ctx))
		r.done = make(chan struct{})
		r.workers.Go(func() {
			defer close(r.done)
			began := time.Now()
			r.err = h.ReadAll(ctx)
			r.ended, r.took = time.Now(), time.Since(began)
		})
	}
	select {
	case <-r.done:
	default:
		return false, nil
	}
	due := time.Since(r.ended) >= max(pause, 20*r.took)
	if err = r.err; err != nil && (due || !errors.Is(err, backup.ErrDamaged)) {
		r.reset()
	}
	return true, err
}

// reset stops the read and forgets its result.
func (r *readThrough) reset() {
	if r.done != nil {
		r.cancel()
		r.workers.Wait()
		r.done = nil
	}
}

// takeOver gives up waiting for the other old nodes. That ends all old disks before any load has succeeded, so it first
// reads the whole snapshot.
//
// If that is damaged, the hibernation stays undecided: more old nodes can resume it, and empty nodes can rebuild it.
// A claim for the old disks would shut out the empty nodes and serve nothing. So the node makes one only if an operator
// has restarted it without KAI_HIBERNATE, because kai recover needs a replica that is not suspended.
func (s *sleeper) takeOver(ctx context.Context) error {
	err := s.readFirst(ctx)
	if err == nil {
		if err = s.c.Hibernations.TakeOver(ctx); errors.Is(err, backup.ErrDamaged) {
			s.read.reset()
		}
	}
	switch {
	case !errors.Is(err, backup.ErrDamaged):
		return err
	case !s.o.Hibernate:
		s.o.Logger.Error("ending the hibernation, because its snapshot is damaged and KAI_HIBERNATE is off; "+
			"start the other nodes on their disks, or run kai recover", "error", err)
		return s.wake(ctx)
	}
	s.unresumable.Store(s.number)
	s.damage.Do(func() {
		s.o.Logger.Error("this node cannot resume from the bucket; start the other old nodes, or an empty node, which "+
			"rebuilds what it can. If neither is possible, restart this node with KAI_HIBERNATE=false and run "+
			"kai recover, which loses the writes that this disk lacks", "error", err)
	})
	return errPostponed
}

// readFirst returns nil once the whole snapshot has been read without damage.
func (s *sleeper) readFirst(ctx context.Context) error {
	ended, err := s.read.result(ctx, s.c.Hibernations, s.o.Timing.Confirm)
	if !ended {
		s.progress.Do(func() { s.o.Logger.Info("reading the hibernation snapshot before resuming from it") })
		return errPostponed
	}
	return err
}

// errPostponed means that a takeover must wait, and that the reason has been logged.
var errPostponed = errors.New("the takeover is postponed")
