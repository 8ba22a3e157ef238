//go:build linux && (amd64 || arm64)

package disk

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"kai/node/internal/test/rig"
)

// callFault fails the calls at one point. An EIO strikes once, and an ENOSPC lasts until the repair.
type callFault struct {
	point string // a call on a kind of file, or on any file, as in close-any
	errno syscall.Errno
	skip  int // calls that succeed first
	seen  int
}

func (f *callFault) strike(call rig.DiskCall) (syscall.Errno, bool) {
	if f.point != point(call) && f.point != call.Name+"-any" {
		return 0, false
	}
	f.seen++
	if f.seen == f.skip+1 || f.seen > f.skip && f.errno == syscall.ENOSPC {
		return f.errno, true
	}
	return 0, false
}

func (f *callFault) repair() {}

func (f *callFault) name() string {
	return fmt.Sprintf("%s-%s-%d", f.point, unix.ErrnoName(f.errno), f.skip+1)
}

// callCensus is a fault that only counts the calls at each point.
type callCensus struct {
	counts map[string]int
	// everyFile also counts some minor calls for each kind of file. They decide what a start takes for absent.
	everyFile bool
}

func (c *callCensus) strike(call rig.DiskCall) (syscall.Errno, bool) {
	if call.Minor {
		c.counts[call.Name+"-any"]++
	}
	if !call.Minor || c.everyFile && inspects(point(call)) {
		c.counts[point(call)]++
	}
	return 0, false
}

func (c *callCensus) repair() {}

// inspects reports whether a point's call looks at a directory or at the size of a file.
func inspects(point string) bool {
	return slices.Contains([]string{"newfstatat", "getdents64", "fstat"}, callOf(point))
}

func callOf(point string) string {
	call, _, _ := strings.Cut(point, "-")
	return call
}

// census runs a phase without a fault, and returns how often the node made each call.
func (tr *phaseTrial) census() map[string]int {
	census := &callCensus{counts: map[string]int{}, everyFile: tr.phase.name == "start"}
	tr.fault = census
	tr.restore(tr.phase.image)
	tr.must(tr.phase.run(tr))
	tr.mu.Lock()
	tr.repaired = true
	tr.mu.Unlock()
	points := slices.Collect(maps.Keys(census.counts))
	for _, landmark := range tr.phase.landmarks {
		if !slices.ContainsFunc(points, func(point string) bool { return strings.HasPrefix(point, landmark) }) {
			tr.T.Errorf("the phase has no %s", landmark)
		}
	}
	tr.T.Logf("the calls of this phase are %v", census.counts)
	tr.killAll()
	return census.counts
}

// failCall plays one fault. A trial in which the node never made the call has shown nothing, and does not pass.
func (tr *phaseTrial) failCall(fault callFault, missed func()) {
	tr.only = []string{callOf(fault.point), callOf(tr.phase.begins)}
	if tr.play(&fault, fault.errno == syscall.ENOSPC) {
		return
	}
	if fault.skip == 0 && slices.Contains(tr.phase.landmarks, fault.point) {
		tr.T.Fatalf("the node never made the call %s", fault.point)
	}
	missed()
	tr.T.Skip("SKIPPED: the node did not make this call in this run")
}

// callFaults returns the faults for the calls of a census. The first call at each point gets each error. Where a phase
// repeats a call, a later one gets an EIO, too.
func callFaults(counts map[string]int) (faults []callFault) {
	for _, point := range slices.Sorted(maps.Keys(counts)) {
		faults = append(faults, callFault{point: point, errno: syscall.EIO})
		anyFile := strings.HasSuffix(point, "-any")
		if inspects(point) && !anyFile {
			continue
		}
		faults = append(faults, callFault{point: point, errno: syscall.ENOSPC})
		if counts[point] >= 3 && !anyFile {
			faults = append(faults, callFault{point: point, errno: syscall.EIO, skip: 1})
		}
	}
	return faults
}

// TestDiskSweepCalls fails each system call that the node makes on each kind of file, in each phase.
func TestDiskSweepCalls(t *testing.T) { sweepCalls(t, 1) }

func TestDiskSweepOnThreeCalls(t *testing.T) { sweepCalls(t, 3) }

func sweepCalls(t *testing.T, nodes int) {
	s := newDiskSweep(t, nodes)
	eachPhase(t, func(t *testing.T, phase *diskPhase) {
		// The census is no subtest, so that -run can select a single fault.
		s.slots <- struct{}{}
		faults := func() []callFault {
			defer func() { <-s.slots }()
			return callFaults(newPhaseTrial(s.newTrial(t), phase).census())
		}()
		var trials sync.WaitGroup
		var missed atomic.Int64
		for _, fault := range faults {
			trials.Go(func() {
				s.run(t, fault.name(), func(tr *diskTrial) {
					newPhaseTrial(tr, phase).failCall(fault, func() { missed.Add(1) })
				})
			})
		}
		trials.Wait()
		// Timing decides whether a phase includes some calls, but not most.
		if missed.Load() > int64(len(faults)/2) {
			t.Errorf("%d of %d faults were never injected", missed.Load(), len(faults))
		}
	})
	// A sample has too few trials of each phase for that check.
	if missed := s.skipped.Load(); s.sample.Partial() && missed > s.finished.Load() {
		t.Errorf("%d of the sample's %d faults were never injected", missed, missed+s.finished.Load())
	}
}

// eachPhase runs a subtest for each phase, all at once.
func eachPhase(t *testing.T, run func(*testing.T, *diskPhase)) {
	var phases sync.WaitGroup
	for _, phase := range diskPhases {
		phases.Go(func() { t.Run(phase.name, func(t *testing.T) { run(t, phase) }) })
	}
	phases.Wait()
}
