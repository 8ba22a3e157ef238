package backup

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestPinOfALostHolder(t *testing.T) {
	for holder, stopsPurging := range map[string]bool{
		"founder-a": false, "hibernation-a": false, "seal-a": false, "seal": false, "restore": true, "recover": true,
		"create": false,
	} {
		synctest.Test(t, func(t *testing.T) {
			f, b := newFaultBucket(1)
			m := take(t, b, "one", newHeld(50, 100)).Manifest
			release, err := Pin(t.Context(), b, m, holder)
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * pinLife)
			if cut, err := Pinned(t.Context(), b); err != nil || !cut.Equal(m.Cut) {
				t.Errorf("%s renews its pin, but Pinned returns %v, %v", holder, cut, err)
			}
			f.locked = true // the pin stays, as if its holder had died
			release()
			time.Sleep(pinLease + time.Second)
			if cut, err := Pinned(t.Context(), b); err != nil || cut.IsZero() == stopsPurging {
				t.Errorf("%s is lost, and Pinned returns %v, %v", holder, cut, err)
			}
			if kept, err := pinned(t.Context(), b); err != nil || len(kept) == 0 {
				t.Errorf("%s is lost, and a prune no longer sees its pin: %v", holder, err)
			}
		})
	}
}
