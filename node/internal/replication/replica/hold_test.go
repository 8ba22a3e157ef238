package replica

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

const holdLife = 100 * time.Millisecond

// holding runs test on a replica that has accepted "old" at ballot 1, and holds the key at ballot 10.
func holding(t *testing.T, test func(*testing.T, *rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newDisk())
		r.accept(ballot(1), record.Ballot{}, "old")
		r.want("hold", r.hold(ballot(10)), message.OK, ballot(1), encoded(ballot(1), "old"))
		test(t, r)
	})
}

func (r *rig) hold(b record.Ballot) *asked {
	return r.ask(message.Request{Kind: message.Prepare, Hold: true, Ballot: b, Timeout: holdLife})
}

func (r *rig) writeHeld(b record.Ballot) *asked {
	return r.ask(message.Request{Kind: message.Accept, Hold: true, Record: encoded(b, "new")})
}

func pass(d time.Duration) {
	synctest.Sleep(d)
}

func TestOthersWaitForAHold(t *testing.T) {
	holding(t, func(t *testing.T, r *rig) {
		read, prepare := r.read(), r.prepare(ballot(20))
		duplicate := r.accept(ballot(1), ballot(15), "old") // its promise would not bind the holder
		r.waits("read", read)
		r.waits("prepare", prepare)
		r.waits("duplicate", duplicate)
		r.want("another hold", r.hold(ballot(30)), message.Busy, record.Ballot{}, nil)
		if write := r.writeHeld(ballot(10)); write.Reply.Status != message.OK || !write.Held {
			t.Errorf("the holder's write: %+v", write.Reply)
		}
		r.want("read", read, message.OK, ballot(10), encoded(ballot(10), "new"))
		r.want("prepare", prepare, message.OK, ballot(10), encoded(ballot(10), "new"))
		r.want("duplicate", duplicate, message.Nack, ballot(20), nil)

		r.want("a hold right after a writer waited", r.hold(ballot(30)), message.Busy, record.Ballot{}, nil)
		pass(yieldFor + holdTick)
		if n, bytes := r.holds.count.Load(), r.holds.waiting.Load(); n != 0 || bytes != 0 {
			t.Errorf("%d holds and %d waiting bytes are left", n, bytes)
		}
	})
}

func TestPromisesForOtherKeysDoNotOutbidAHolder(t *testing.T) {
	holding(t, func(t *testing.T, r *rig) {
		for i := range 5000 { // some share the key's promise
			r.ask(message.Request{Kind: message.Prepare, Key: fmt.Append(nil, "other", i), Ballot: ballot(20)})
		}
		if write := r.writeHeld(ballot(10)); !write.Held {
			t.Errorf("the holder's write: %+v", write.Reply)
		}
		r.want("an ordinary write", r.accept(ballot(15), record.Ballot{}, "late"), message.Nack, ballot(20), nil)
	})
}

func TestAHoldEndsEarlyOnlyIfSomebodyWaits(t *testing.T) {
	holding(t, func(t *testing.T, r *rig) {
		pass(2 * holdLife)
		if r.holds.count.Load() != 1 {
			t.Fatal("a hold that nobody wanted has ended")
		}
		read := r.read()
		pass(holdTick)
		r.want("read", read, message.OK, ballot(1), encoded(ballot(1), "old"))
		if write := r.writeHeld(ballot(10)); write.Reply.Status != message.OK || write.Held {
			t.Errorf("the former holder's write: %+v", write.Reply)
		}
	})
	holding(t, func(t *testing.T, r *rig) {
		if pass(unwantedLives*holdLife + holdTick); r.holds.count.Load() != 0 {
			t.Error("an abandoned hold stays")
		}
	})
}

func TestWaitingForHoldsIsBounded(t *testing.T) {
	holding(t, func(t *testing.T, r *rig) {
		value, waiting := string(make([]byte, 1<<20)), 0
		for ; r.accept(ballot(20), record.Ballot{}, value).answers == 0; waiting++ {
		}
		if waiting != maxHoldWaiting>>20-1 {
			t.Errorf("%d MiB wait", waiting)
		}
	})
}

// After a pause of the replica, the holder's write may be waiting in its connection.
func TestAReplicasOwnPauseEndsNoHold(t *testing.T) {
	holding(t, func(t *testing.T, r *rig) {
		read := r.read()
		r.stripe(ring.Hash(key)).mu.Lock()
		r.holds.of(ring.Hash(key)).since -= 2 * holdLife // as if no tick had run for that long
		r.stripe(ring.Hash(key)).mu.Unlock()
		pass(holdTick)
		r.waits("read", read)
	})
}
