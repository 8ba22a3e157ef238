package drain

import (
	"context"
	"time"
)

// inputOnShortNotice is how long a node acknowledges writes while input delays a hibernation, or the last upload of the
// log. Some platforms kill a node about ten seconds after the signal, whatever the drain timeout. With continuous
// backup, noreply loads may take longer, because the regular uploads meanwhile save what has been acknowledged.
const inputOnShortNotice = 2 * time.Second

// InputWithoutDrain takes the place of a drain timeout of 0 in the wait for input, which that setting does not skip.
const InputWithoutDrain = 100 * time.Second

func (s *stop) markInput() {
	s.pending = s.o.Clients.MarkInput()
	s.hasInput.Store(s.pending())
}

// awaitInput lets the node carry out what its clients have sent. It follows any handover, and precedes state Checking,
// from which on the node or its peers may refuse writes.
func (s *stop) awaitInput(ctx context.Context) {
	defer s.hasInput.Store(false)
	if s.markInput(); s.o.Timeout == 0 && s.pending() {
		s.refresh(ctx) // such a stop may not have surveyed its peers yet
	}
	for began := time.Now(); (s.pending() || s.neededForInput()) && s.mayAwaitInput(); {
		if !s.pending() {
			s.endNoreply()
		}
		if !s.tick(ctx) {
			return
		}
		if s.finishesLog() && passed(s.began.Add(inputOnShortNotice)) {
			s.o.Clients.OnlyNoreply()
		}
		if time.Since(began) >= s.o.Timing.Settle {
			s.progress.Do(func() {
				s.o.Logger.Info("waiting for client input to be carried out", "on_this_node", s.pending(),
					"gives_up_after", remaining(s.inputCutoff()))
			})
		}
	}
}

// endNoreply ends the client port if this stop ends a quorum, and clients use noreply. They would not notice that
// their writes are refused. Resetting their connections is not enough, because they connect again.
func (s *stop) endNoreply() {
	if len(s.risk.critical) > 0 {
		s.o.Clients.EndNoreply()
	}
}

// neededForInput reports whether this stop would take the quorum from a peer's input, or from the noreply clients of
// any stopping node. A peer with such clients that is not stopping gets a moment, because its signal may be late.
func (s *stop) neededForInput() bool {
	early := !passed(s.began.Add(s.o.Timing.Settle))
	for id, a := range s.risk.answers {
		if id != s.o.Self && a.hasInput || a.noreply && a.stance.writable() && (a.stopping() || early) {
			return len(s.risk.critical) > 0
		}
	}
	return false
}

// missedInput reports that only the survey of state Checking shows a reason to wait for input, because a peer was
// signalled a moment after this node. It does so only once, or busy nodes could keep each other waiting.
func (s *stop) missedInput() bool {
	if s.returnedForInput {
		return false
	}
	s.returnedForInput = s.neededForInput() && s.mayAwaitInput()
	return s.returnedForInput
}

// mayAwaitInput reports whether writes can still succeed, and nothing that protects acknowledged writes is due.
func (s *stop) mayAwaitInput() bool {
	rescueDue := !s.handedOver && s.canRescue()
	return s.risk.writable > 0 && !s.Hibernating() && !rescueDue && !s.snapshotDue() && !passed(s.inputCutoff())
}

// finishesLog reports whether the stop must upload the end of the log, because it ends a quorum.
func (s *stop) finishesLog() bool {
	return len(s.risk.critical) > 0 && s.c.Log != nil
}

// inputCutoff is when the wait for input ends.
func (s *stop) inputCutoff() time.Time {
	quarter := s.halfway(s.halfway(s.timeout()))
	switch {
	case s.o.Timeout == 0: // no snapshot follows
		return s.clamp(s.began.Add(InputWithoutDrain))
	case len(s.risk.critical) == 0 || s.c.Snapshots == nil:
		// The connections still have to end, and a peer that stops meanwhile may make a final snapshot necessary.
		end := s.timeout().Add(-s.o.Timing.Exit - s.o.RequestTimeout)
		if s.c.Snapshots != nil && !s.result.Drained {
			return earliest(end, s.halfway(s.timeout()))
		}
		return end
	case s.o.Hibernate && !s.finishesLog():
		return earliest(quarter, s.began.Add(inputOnShortNotice))
	}
	return quarter
}
