package limits

import (
	"bytes"
	"context"
	"os"
	"runtime"
	"syscall"
	"time"

	"kai/node/internal/base/beat"
)

// faultProcs returns what is added to GOMAXPROCS while threads block in page faults. The table's files are
// memory-mapped, and a faulting thread keeps its processor, so compactions could stall all requests. Each processor
// holds a part of the heap and makes every collection dearer, which a small heap cannot afford.
func (b Budget) faultProcs() int { return int(clamp(b.Limit/(64<<20), 4, 64)) }

const (
	faultTick   = 250 * time.Millisecond
	minFaults   = 3    // per tick; below this, blocked threads are not counted
	highWaiters = 0.5  // average number of blocked threads at which processors are added
	lowWaiters  = 0.25 // they are removed after calmTicks below this, since each change stops the world
	calmTicks   = 25
)

// SpareProcs returns how many processors to use beyond the machine's cores. They help when every write is synced and
// either a thread blocks on the sync or the node is standalone. Otherwise they only add contention.
func SpareProcs(syncAlways, standalone, asyncSync bool) int {
	if syncAlways && (standalone || !asyncSync) {
		return 2
	}
	return 0
}

// RunProcs adds spare to GOMAXPROCS, and more while page faults block threads, until ctx ends.
func (b Budget) RunProcs(ctx context.Context, spare int) {
	addProcs(spare, runtime.GOMAXPROCS)
	followFaults(ctx, majorFaults, diskWaits, func(many bool) { b.setProcs(spare, many) })
}

// addProcs does not call set to add nothing: once GOMAXPROCS is set, Go stops following the container's CPU limit.
func addProcs(spare int, set func(int) int) {
	if spare > 0 {
		set(set(0) + spare)
	}
}

// followFaults calls set whenever the process enters or leaves a period of heavy page faulting.
func followFaults(ctx context.Context, faults func() int64, waiting func() int, set func(many bool)) {
	last, mean, many, calm := faults(), 0.0, false, 0
	for {
		select {
		case <-ctx.Done():
			return
		case <-beat.Next(faultTick):
		}
		now, wait := faults(), 0
		if now-last >= minFaults {
			wait = waiting()
		}
		last = now
		mean += (float64(wait) - mean) / 4
		if calm++; mean >= lowWaiters {
			calm = 0
		}
		if !many && mean >= highWaiters || many && calm == calmTicks {
			many = !many
			set(many)
		}
	}
}

// majorFaults counts the process's page faults that required disk I/O.
func majorFaults() int64 {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // it cannot fail
	return int64(u.Majflt)
}

// diskWaits counts the process's threads in uninterruptible sleep. It returns 0 without /proc.
func diskWaits() (n int) {
	const tasks = "/proc/self/task/"
	threads, _ := os.ReadDir(tasks)
	var stat [64]byte // the ID, the name and the state come first
	for _, thread := range threads {
		// Package os would make twice as many system calls.
		fd, err := syscall.Open(tasks+thread.Name()+"/stat", syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
		if err != nil {
			continue
		}
		if size, err := syscall.Read(fd, stat[:]); err == nil && bytes.Contains(stat[:size], []byte(") D ")) {
			n++
		}
		_ = syscall.Close(fd)
	}
	return n
}

// setProcs resets GOMAXPROCS to its default plus spare, plus faultProcs if many threads are blocked.
func (b Budget) setProcs(spare int, many bool) {
	runtime.SetDefaultGOMAXPROCS()
	if many {
		spare += b.faultProcs()
	}
	addProcs(spare, runtime.GOMAXPROCS)
}
