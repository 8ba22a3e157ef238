package memcache

import "testing"

func TestValve(t *testing.T) {
	const sweep = -1
	for _, c := range []struct {
		name   string
		events []int // lengths of the queue, and sweeps
		want   float64
	}{
		{"a long queue closes it", []int{0, longQueue}, 0},
		{"until the queue is short", []int{0, longQueue, shortQueue + 1}, 0},
		{"a queue that was seen in time does not narrow it", []int{0, longQueue + 5, shortQueue}, 1},
		{"nor does the backlog from before", []int{1000, 500, 0}, 1},
		{"an overshoot narrows it once", []int{0, 8 * longQueue, 8 * longQueue, 0}, 1.0 / 8},
		{"to a limit", []int{0, 4096, 0, 4096, 0}, 1.0 / 64},
		{"a sweep widens it", []int{0, 8 * longQueue, 0, sweep}, 1.0 / 4},
		{"unless connections wait", []int{0, 8 * longQueue, sweep, 0, shortQueue + 1, sweep}, 1.0 / 8},
		{"at most fully", []int{0, 2 * longQueue, 0, sweep, sweep}, 1},
	} {
		var v valve
		for _, event := range c.events {
			if event == sweep {
				v.widen()
			} else {
				v.see(event)
			}
		}
		if got := v.share(); got != c.want {
			t.Errorf("%s: the share is %v, want %v", c.name, got, c.want)
		}
	}
}

func TestEndOfSheddingResetsTheValve(t *testing.T) {
	m := newMeter()
	m.read(1000, standingWait*2, calmFor)
	m.valve = valve{open: true, narrowed: narrowest}
	m.read(1, 0, 2*calmFor)
	if m.active() || m.valve != (valve{}) {
		t.Errorf("shedding: %t, with the valve %+v", m.active(), m.valve)
	}
}
