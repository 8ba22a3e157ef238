package sim

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"kai/node/internal/wire/message"
	"kai/node/record"
)

// These scenes leave a write on one replica, and then have it refused.

const refusedIsRead = "the value of a refused write is read"

// refusedCAS has a rival overtake a cas that only its coordinator has stored, while nodes 0 and 3 read from there.
func refusedCAS(s *stage) error {
	swap := setOp("key", "refused")
	swap.Kind, swap.CAS = record.CompareAndSwap, s.ask(s.t, 0, record.Op{Key: swap.Key}).CAS
	s.delay(func(from, _ int, call *message.Call) time.Duration {
		if from == 0 && call.Kind == message.Accept && len(call.Request.Items) > 0 { // a proposal, not a write-back
			return 200 * time.Millisecond
		}
		return 0
	})
	var status record.Status
	var clients sync.WaitGroup
	clients.Go(func() { status = s.ask(s.t, 0, swap).Status })
	time.Sleep(20 * time.Millisecond)
	rival := s.newRival()
	rival.prepare(1, 2)
	rival.accept("rival", 1, 2)
	var values [2]string
	for i, reader := range []int{0, 3} {
		clients.Go(func() { values[i] = s.node(reader).nearestConn().see("key") })
	}
	clients.Wait()
	switch {
	case status == record.Stored:
		return errors.New("the rival has not overtaken the cas")
	case slices.Contains(values[:], "refused"):
		return fmt.Errorf("%s: %v after %v", refusedIsRead, values, status)
	}
	return nil
}

// comparedDuringAWrite has a replica compare its leaf while a proposal can be read there, but is not in the sum yet. A
// higher ballot keeps that proposal from being chosen.
func comparedDuringAWrite(s *stage) error {
	loser := s.newRival()
	s.newRival().prepare(0, 1)
	s.disks[2].late.Store(true)
	var write sync.WaitGroup
	defer write.Wait()
	write.Go(func() { loser.accept("refused", 2) })
	time.Sleep(4 * time.Second)
	return s.node(2).nearestConn().expect("key", "old", refusedIsRead)
}

// voidSet has a set stored by its coordinator alone, because the others are in a later era. Its retry finds no quorum.
func voidSet(s *stage) error {
	s.set(s.t, 0, "key", "old") // the next set needs no prepare
	time.Sleep(10 * time.Millisecond)
	for i := 1; i < 3; i++ {
		s.tell(i, message.Request{Kind: message.Eras, Epoch: 1, Era: record.EraAfter(time.Now().Add(time.Second))})
	}
	s.delay(func(_, _ int, call *message.Call) time.Duration {
		if call.Kind == message.Accept {
			return 50 * time.Millisecond
		}
		return forever
	})
	var status record.Status
	var write sync.WaitGroup
	write.Go(func() { status = s.once(0, record.Set, "void") })
	time.Sleep(20 * time.Millisecond)
	err := s.expectAlone(0, "key", "void")
	if write.Wait(); err == nil && status != record.Unknown {
		return fmt.Errorf("%s: its set is answered %v", refusedIsRead, status)
	}
	return err
}

// conditionalWritesAreConfirmed requires that their keys return to nearest reads, and that others never leave them.
func conditionalWritesAreConfirmed(s *stage) error {
	s.once(0, record.AppendTo, "er")
	s.set(s.t, 0, "plain", "new")
	time.Sleep(10 * time.Millisecond)
	err := errors.Join(s.expectAlone(2, "plain", "new"), s.node(2).nearestConn().expect("key", "older", staleAnswer))
	time.Sleep(catchUp)
	return errors.Join(err, s.expectAlone(2, "key", "older"))
}
