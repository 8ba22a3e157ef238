package memcache

import "testing"

// life.ending compares states, so a transition to an earlier one would let a closing connection parse again.
func TestAConnectionNeverReturnsToAnEarlierState(t *testing.T) {
	for from, row := range transitions {
		for e, to := range row {
			if to != 0 && to < state(from) {
				t.Errorf("event %d leads from state %d back to %d", e, from, to)
			}
		}
	}
}
