package drain

import (
	"context"
	"errors"
	"time"
)

// finishTimeout bounds the last upload of the log. It does not depend on the drain timeout, which may be 0.
const finishTimeout = 5 * time.Second

// beginFinish starts the last upload of the log, at most once. It runs beside a final snapshot, for which the
// supervisor may not wait.
func (s *stop) beginFinish(ctx context.Context) {
	if s.finished != nil || s.c.Log == nil {
		return
	}
	s.finished = background(func() error {
		limited, cancel := context.WithTimeout(ctx, finishTimeout)
		defer cancel()
		var err error
		select {
		case err = <-background(func() error { return s.finishLog(limited) }): // the disk may hang
		case <-limited.Done():
			err = errors.New("the upload took longer than " + finishTimeout.String())
		}
		if err != nil && ctx.Err() == nil {
			s.o.Logger.Warn("cannot add this node's last writes to the log; check the bucket", "error", err)
		}
		return err
	})
}

// skipFinish keeps the stop from waiting again for a bucket that has just failed.
func (s *stop) skipFinish(cause error) { s.finished = background(func() error { return cause }) }

// finishLog freezes the replica first, or it could acknowledge writes after the upload.
func (s *stop) finishLog(ctx context.Context) error {
	if s.frozenAt.Load() == 0 {
		if err := s.c.Gate.Freeze(ctx, min(s.o.RequestTimeout, finishTimeout)/10); err != nil {
			return err
		}
	}
	records, err := s.c.Log.Finish(ctx)
	if err == nil {
		s.o.Logger.Info("the log has this node's last writes", "records", records)
	}
	return err
}

// awaitFinish reports whether the log has every write that this node has accepted. Call it at most once.
func (s *stop) awaitFinish(ctx context.Context) bool {
	s.beginFinish(ctx)
	if s.finished == nil {
		return false
	}
	if by, _, _ := s.o.Cloud.Notice(); !by.IsZero() { // the node must still report the outcome and exit
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, by.Add(-s.o.Timing.Exit/2))
		defer cancel()
	}
	select {
	case err := <-s.finished:
		return err == nil
	case <-ctx.Done():
		return false
	}
}
