package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"kai/node/internal/test/cgroup"
)

// fault is one row of the table of "kaibench faults".
type fault struct {
	name  string // in -rows
	label string // completes "the third node ..."
	// inject makes p suffer until ctx ends. The process is not used afterwards.
	inject func(ctx context.Context, p *os.Process) error
}

const (
	healthyRow = "healthy"
	starvedRow = "starved"
)

var faults = []fault{
	{healthyRow, "is healthy", func(context.Context, *os.Process) error { return nil }},
	{"stutter", "stops for 200 ms of every 500", stutter},
	{starvedRow, "has 2% of a core", starve},
	{"paused", "is paused", func(_ context.Context, p *os.Process) error { return p.Signal(sigStop) }},
	{"killed", "is killed", func(_ context.Context, p *os.Process) error { return p.Kill() }},
}

func stutter(ctx context.Context, p *os.Process) error {
	for ctx.Err() == nil {
		stopErr := p.Signal(sigStop)
		pause(ctx, 200*time.Millisecond)
		if err := errors.Join(stopErr, p.Signal(sigContinue)); err != nil {
			return err
		}
		pause(ctx, 300*time.Millisecond)
	}
	return nil
}

func starvedGroup() (cgroup.Group, error) {
	return cgroup.LimitCPU(fmt.Sprint("kaibench-", os.Getpid()), 2)
}

func starve(ctx context.Context, p *os.Process) error {
	group, err := starvedGroup()
	if err != nil {
		return err
	}
	if err = group.Add(p.Pid); err == nil {
		<-ctx.Done()
	}
	return errors.Join(err, group.Remove())
}

// canStarve returns the reason why starve cannot work on this machine, or nil.
func canStarve() error {
	group, err := starvedGroup()
	if err != nil {
		return err
	}
	return group.Remove()
}

// pause waits for d or until ctx ends, and reports whether ctx is still live.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}
