package quorum

import (
	"slices"
	"sync"
	"time"

	"kai/node/record"
)

// finishTimeouts is how many further request timeouts a batch of noreply mutations gets to finish. A record's lineage
// covers no more.
const finishTimeouts = lineageAge

// settle decides the first n mutations, but for a suffix that has had no effect and can still run in order. It returns
// how many that leaves. Those whose order is lost are finished by ordinary rounds, so that they are not dropped.
func (b *batch) settle(n int) int {
	for n > 0 && !b.keys[b.members[n-1].key].effect {
		n--
	}
	b.cut(n)
	var open []*heldKey
	for i := range b.keys {
		if k := &b.keys[i]; k.inOrder && !k.overdue {
			k.fold.answer(k.batch)
		} else if k.first < n {
			open = append(open, k)
		}
	}
	// A client that awaits replies learns of the failure at the deadline. A noreply client would lose the whole batch
	// to one pause or short outage, so its deadline is renewed.
	open = b.finish(open, b.deadline)
	for try := 0; try < finishTimeouts && len(open) > 0 && b.s.sentNoreply(); try++ {
		open = b.finish(open, time.Now().Add(b.s.c.opts.Timeout))
	}
	return n
}

func (s *Session) sentNoreply() bool { return s.noreply != nil && s.noreply() }

// finish runs the mutations of keys by ordinary rounds, and returns the keys that only lacked time.
func (b *batch) finish(keys []*heldKey, deadline time.Time) []*heldKey {
	if len(keys) == 0 {
		return nil
	}
	var running sync.WaitGroup
	for _, k := range keys {
		running.Go(func() { k.late = b.s.c.finishKey(k, deadline) })
	}
	running.Wait()
	return slices.DeleteFunc(keys, func(k *heldKey) bool { return !k.late })
}

// finishKey decides the mutations of k, and reports whether the deadline came first. They stay in their own lane and
// share every round, so all have one outcome, and none can overtake another.
func (c *Coordinator) finishKey(k *heldKey, deadline time.Time) (late bool) {
	k.seed = c.opts.Seed ^ k.hash
	for _, m := range k.batch {
		m.deadline = deadline
	}
	for {
		c.decide(k.lane, slices.Clone(k.batch))
		res := k.batch[0].res
		if !time.Now().Before(deadline) {
			return undecided(res)
		}
		// The client cannot retry a mutation that was not applied, because it is told that the outcome is unknown.
		if res.Status != record.Unavailable || time.Until(deadline) <= maxBackoff {
			return false
		}
		time.Sleep(maxBackoff)
	}
}

// mutated implements the lane's callback.
func (b *batch) mutated(m *mutation) {
	if m.res.Status == record.NoStatus {
		m.res.Status = record.Unavailable
	}
}
