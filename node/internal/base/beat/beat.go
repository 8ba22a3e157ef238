// Package beat aligns a node's periodic tasks, so that they share wake-ups. Waking a sleeping process costs more CPU
// time than most of these tasks do.
//
// A beat is a multiple of a period on the wall clock. A step of that clock moves the beats, but never makes a wait
// longer than the period. Tasks that send to every peer should not use beats, because all nodes share them.
package beat

import (
	"context"
	"time"
)

// Next returns a channel that receives at the next beat.
func Next(period time.Duration) <-chan time.Time { return time.After(Until(period)) }

// Until returns the time until the next beat. It is more than zero and at most period.
func Until(period time.Duration) time.Duration {
	now := time.Now().Round(0)
	return now.Truncate(period).Add(period).Sub(now)
}

// Wait waits for the next beat. It returns false if ctx ends first.
func Wait(ctx context.Context, period time.Duration) bool {
	select {
	case <-Next(period):
		return true
	case <-ctx.Done():
		return false
	}
}

// Sleep waits for d. It returns false if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}
