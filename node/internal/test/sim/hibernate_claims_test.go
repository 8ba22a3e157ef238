package sim

import (
	"errors"
	"path"
	"testing"
	"time"
)

// These stories fix the order in which old and empty nodes claim a hibernation, and what each side learns of the other.

// hibernate stops all three old nodes at once.
func (w *sleepyWorld) hibernate() error {
	time.Sleep(500 * time.Millisecond)
	w.stop(0, together...)
	if !w.recorded("ENTERED") {
		return errors.New("the cluster did not hibernate")
	}
	return nil
}

// oldNodesOpen reports whether every old node runs and is not suspended.
func (w *sleepyWorld) oldNodesOpen() bool {
	for _, n := range w.old.nodes {
		if inc := n.current(); !inc.alive() || inc.Lifecycle.Closed() {
			return false
		}
	}
	return true
}

// startBesideBlindOldNodes starts empty nodes after the old ones have resumed and then lost the bucket. The old nodes
// would not notice a takeover, so only their claim prevents two generations from serving.
func startBesideBlindOldNodes(seed uint64) error {
	w := newSleepyWorld(seed, 3, hibernationFaults{})
	defer w.close()
	if err := w.hibernate(); err != nil {
		return err
	}
	for i := range w.old.nodes {
		w.restart(i)
	}
	if err := awaitStep("the old nodes resume", w.oldNodesOpen); err != nil {
		return err
	}
	w.blind.Store(true)
	w.launch(3, 0)
	return w.checkResume(oldDisks)
}

// claimJustAfterTheOldNodes holds the claim of empty nodes until the old nodes have stored theirs. The old nodes crash
// at that moment, and return only when the empty ones have acted on the refusal.
func claimJustAfterTheOldNodes(seed uint64) error {
	w := newSleepyWorld(seed, 3, hibernationFaults{crashAt: "after RESUMED", crashAll: true})
	defer w.close()
	if err := w.hibernate(); err != nil {
		return err
	}
	holdClaim := func(call bucketCall) error {
		if !call.write || path.Base(call.key) != "RESUMED" || w.crashed.Load() {
			return nil
		}
		w.restart(0)
		w.restart(1)
		return awaitStep("the old nodes claim the hibernation", w.crashed.Load)
	}
	if err := w.bootstrapNext(w.ctx, 3, tapped(w.shared, holdClaim)); err != nil {
		return err
	}
	w.launch(3, 0)
	w.supervise(0, 0)
	w.supervise(1, 0)
	return w.checkResume(oldDisks)
}

var rivalClaims = tales{
	"old disks resume and lose the bucket": {startBesideBlindOldNodes, "drain.Decide", twoServe},
	"empty nodes claim just too late": {
		claimJustAfterTheOldNodes, "hibernation.TakeOver", "empty nodes have resumed instead",
	},
}

func TestRivalClaims(t *testing.T)       { rivalClaims.check(t, checkCostly) }
func TestRivalClaimMutants(t *testing.T) { rivalClaims.catchForced(t) }
