//go:build !linux

package main

import "time"

// preciseTimer is only as precise as Go's timers on this platform.
type preciseTimer struct{}

func newPreciseTimer() (*preciseTimer, error) { return &preciseTimer{}, nil }

func (*preciseTimer) wait(d time.Duration) error {
	time.Sleep(d)
	return nil
}

func (*preciseTimer) close() {}
