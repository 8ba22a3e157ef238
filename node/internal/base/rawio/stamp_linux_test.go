package rawio

import (
	"testing"
	"time"
)

// A stamp from before a step of the wall clock must not make input look older than it is.
func TestStampsAcrossAStepOfTheClock(t *testing.T) {
	const second = int64(time.Second)
	for _, step := range []int64{0, 3 * second, -3 * second} {
		var w wallClock
		w.convert(0, 1000*second, 10*time.Second)
		want := 19 * time.Second
		if step != 0 {
			want = 0
		}
		if got := w.convert(1009*second, 1010*second+step, 20*time.Second); got != want {
			t.Errorf("step %d: the earlier stamp is %v, want %v", step, got, want)
		}
		if got := w.convert(1011*second+step, 1012*second+step, 22*time.Second); got != 21*time.Second {
			t.Errorf("step %d: the later stamp is %v", step, got)
		}
	}
}
