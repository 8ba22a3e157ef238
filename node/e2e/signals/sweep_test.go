//go:build linux && (amd64 || arm64)

package signals

import (
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"gocloud.dev/blob"
	_ "gocloud.dev/blob/s3blob"

	"kai/backup/buckettest"
	"kai/node/internal/test/rig"
)

// concurrentSignalTrials is more than there are processors, because trials mostly wait for the node's timers.
const concurrentSignalTrials = 12

// signalSweep interrupts a single node at its bucket requests. See .ci/DESIGN.md.
type signalSweep struct {
	dir                string
	urlWithoutEndpoint string
	upstream           http.Handler
	bucket             *blob.Bucket
	slots              chan struct{}
	images             sync.Map // *signalImage to *preparedSignalImage
	prefixes           atomic.Int64
}

// TestSignalSweep sends each signal before and after each request of each phase, or a sample of them.
func TestSignalSweep(t *testing.T) {
	sample := rig.SampleOf(t)
	sweepSignals(t, func(phase string, f signalFault) bool { return sample.Has(phase + "/" + f.String()) })
}

// TestSignalSample keeps to the writes that decide which cluster may serve.
func TestSignalSample(t *testing.T) {
	sweepSignals(t, func(_ string, f signalFault) bool {
		decides := f.request.writes() && strings.HasPrefix(f.request.object, "clusters_") && f.request.nth == 1
		return decides && f.after == (f.signal == syscall.SIGKILL || f.outage)
	})
}

// faultFilter reports whether a fault is played in a phase.
type faultFilter func(phase string, f signalFault) bool

func sweepSignals(t *testing.T, chosen faultFilter) {
	rig.Wanted(t)
	s, bucketURL := &signalSweep{dir: t.TempDir(), slots: make(chan struct{}, concurrentSignalTrials)}, buckettest.S3(t)
	var endpoint string
	s.urlWithoutEndpoint, endpoint, _ = strings.Cut(bucketURL, "endpoint=")
	upstream, closeIdle, err := rig.NewUpstream(endpoint)
	if err != nil {
		t.Fatal(err)
	}
	defer closeIdle()
	s.upstream = upstream
	if s.bucket, err = blob.OpenBucket(t.Context(), bucketURL); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = s.bucket.Close() }()
	var phases sync.WaitGroup
	for _, phase := range signalPhases {
		phases.Go(func() { t.Run(phase.name, func(t *testing.T) { s.sweepPhase(t, phase, chosen) }) })
	}
	phases.Wait()
}

// sweepPhase lists the phase's requests in a run without a fault, and then plays the chosen faults at each.
func (s *signalSweep) sweepPhase(t *testing.T, phase signalPhase, chosen faultFilter) {
	survey := s.newTrial(rig.Prepare(t, 1), phase.from, signalFault{})
	phase.run(survey)
	survey.judge()
	requests := survey.proxy.requests()
	t.Logf("requests: %v", requests)
	if len(requests) == 0 {
		t.Fatal("the phase makes no bucket request")
	}
	var trials sync.WaitGroup
	var played, missed atomic.Int64
	for _, fault := range faultsAt(requests) {
		if !chosen(phase.name, fault) {
			continue
		}
		s.slots <- struct{}{}
		trials.Go(func() {
			defer func() { <-s.slots }()
			t.Run(fault.String(), func(t *testing.T) {
				played.Add(1)
				if !s.play(t, phase, fault) {
					missed.Add(1)
					t.Skip("SKIPPED: the node did not make this request in this run")
				}
			})
		})
	}
	trials.Wait()
	t.Logf("%d requests, %d trials, %d without their request", len(requests), played.Load(), missed.Load())
	if missed.Load() > 1+played.Load()/4 {
		t.Error("too many trials did not reach their request")
	}
}

// play runs one trial, and reports whether the signal was sent.
func (s *signalSweep) play(t *testing.T, phase signalPhase, fault signalFault) bool {
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("again: KAI_E2E=1 go test ./node/e2e/signals -count=1 -v -run '^%s$'",
				strings.ReplaceAll(t.Name(), "/", "$/^"))
		}
	})
	tr := s.newTrial(rig.Prepare(t, 1), phase.from, fault)
	phase.run(tr)
	t.Log(tr.judge())
	return tr.signalled.Load() != nil
}

// faultsAt lists both signals on both sides of each request, except that SIGKILL after a read is the same as before it:
// the bucket is unchanged, and the node has no reply. For the same reason, an outage begins only at a write or at the
// first request.
func faultsAt(requests []bucketRequest) (faults []signalFault) {
	for i, request := range requests {
		for _, after := range []bool{false, true} {
			point := signalPoint{request, after}
			faults = append(faults, signalFault{point, syscall.SIGTERM, false})
			if request.writes() || !after {
				faults = append(faults, signalFault{point, syscall.SIGKILL, false})
			}
			if request.writes() || !after && i == 0 {
				faults = append(faults, signalFault{point, syscall.SIGTERM, true})
			}
		}
	}
	return faults
}
