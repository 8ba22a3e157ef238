package limits

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// While much is read that is not in memory, there are processors for those who do not wait for the disk; afterwards there are no more than needed.
func TestFollowFaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var faults, waiting atomic.Int64
		var told []bool
		go followFaults(ctx, faults.Load, func() int { return int(waiting.Load()) }, func(many bool) { told = append(told, many) })
		during := func(d time.Duration, everySecond, threads int64, want ...bool) {
			t.Helper()
			waiting.Store(threads)
			for range d / (10 * time.Millisecond) {
				time.Sleep(10 * time.Millisecond)
				faults.Add(everySecond / 100)
			}
			synctest.Wait()
			if !slices.Equal(told, want) {
				t.Errorf("told %v, want %v", told, want)
			}
		}
		during(time.Minute, 0, 5)    // for something else
		during(time.Minute, 5000, 0) // not for long
		for range 3 {
			during(10*time.Second, 100, 2, true)
			during(time.Second, 0, 0, true)
		}
		during(time.Minute, 0, 0, true, false)
	})
}

// Go gets two processors more where a thread waits for the disk, and where one node has the machine.
func TestSpareProcs(t *testing.T) {
	for _, tt := range []struct {
		always     bool
		standalone bool
		aside      bool
		want       int
	}{
		{true, true, true, 2},
		{true, true, false, 2},
		{true, false, true, 0},
		{true, false, false, 2},
		{false, true, false, 0},
		{false, false, false, 0},
	} {
		if got := SpareProcs(tt.always, tt.standalone, tt.aside); got != tt.want {
			t.Errorf("%+v: %d", tt, got)
		}
	}
}

// TestAddProcs: Go's processors are not set where none are added, or Go would no longer follow the container's limit.
func TestAddProcs(t *testing.T) {
	for _, spare := range []int{0, 2} {
		procs, calls := 4, 0
		addProcs(spare, func(n int) int {
			calls++
			before := procs
			if n > 0 {
				procs = n
			}
			return before
		})
		if procs != 4+spare || spare == 0 && calls > 0 {
			t.Errorf("%d to spare: %d processors after %d calls", spare, procs, calls)
		}
	}
}
