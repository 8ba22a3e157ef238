// Package clock is the monotonic clock of the process, with one zero for all: a time that one part has looked up another can use, where each
// look costs thirty nanoseconds and more.
package clock

import "time"

// zero lies so far back that Now is positive under testing/synctest, too, whose clocks begin with the year 2000. It is
// derived from the present to have a monotonic reading. Its date is fixed, so that simulations replay.
var zero = func() time.Time {
	now := time.Now()
	return now.Add(time.Date(1926, 1, 1, 0, 0, 0, 0, time.UTC).Sub(now))
}()

// Now is the time since a moment long ago, by the monotonic clock alone: half of what time.Now costs. It is positive. Under testing/synctest it is
// the bubble's clock.
func Now() time.Duration { return time.Since(zero) }

// Time is the moment at which Now was d, to be compared with others (time.Until and the like). What it shows on the wall is off where that clock was set since, and under
// testing/synctest.
func Time(d time.Duration) time.Time { return zero.Add(d) }
