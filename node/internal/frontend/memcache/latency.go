package memcache

import (
	"math"
	"sync/atomic"
	"time"

	"kai/node/internal/base/histogram"
	"kai/node/record"
)

// LatencyBounds are the upper bounds of Latencies' buckets, in seconds; one more has what took longer.
var LatencyBounds = [numBounds]float64{50e-6, 100e-6, 200e-6, 500e-6, 1e-3, 2e-3, 5e-3, 10e-3, 20e-3, 50e-3, 100e-3, 200e-3, 500e-3, 1, 2, 5}

const numBounds = 16

// coarse maps the buckets in which operations are counted to those of LatencyBounds.
var coarse = func() (to [histogram.Buckets]uint8) {
	for _, seconds := range LatencyBounds {
		for i := histogram.Index(time.Duration(math.Round(seconds*1e9))) + 1; i < len(to); i++ {
			to[i]++
		}
	}
	return to
}()

// outcome sorts statuses by what they mean to who looks after a cluster.
type outcome uint8

const (
	endOK          outcome = iota
	endMiss                // there is no such key
	endRefused             // by what is there: not stored, exists, not a number, too large
	endUnavailable         // certainly not applied; it and those behind it are failures
	endUnknown
	endCorrupt
	numOutcomes
)

var outcomeNames = [numOutcomes]string{"ok", "miss", "refused", "unavailable", "unknown", "corrupt"}

// numKinds is more than the kinds of operations that clients have.
const numKinds = record.GetAndTouch + 1

func outcomeOf(s record.Status) outcome {
	switch s {
	case record.Found, record.Stored, record.Deleted, record.Touched, record.Counted:
		return endOK
	case record.NotFound:
		return endMiss
	case record.NotStored, record.Exists, record.NotNumeric, record.TooLarge:
		return endRefused
	case record.Unknown:
		return endUnknown
	case record.Corrupt:
		return endCorrupt
	default:
		return endUnavailable
	}
}

// OutcomeOf is the name that Latencies has for the outcome of operations with that status.
func OutcomeOf(s record.Status) string { return outcomeNames[outcomeOf(s)] }

// latencies are how long operations took, by kind and outcome.
type latencies [numKinds][numOutcomes]latency

type latency struct {
	buckets [histogram.Buckets]atomic.Uint64
	nanos   atomic.Uint64 // in all
}

func (l *latency) add(count uint64, each time.Duration) {
	l.buckets[histogram.Index(each)].Add(count)
	l.nanos.Add(count * uint64(max(each, 0)))
}

// add counts a group: all of it took as long. Neighbours of one kind and outcome are added together.
func (l *latencies) add(ops []record.Op, results []record.Result, took time.Duration) {
	var run *latency
	count := uint64(0)
	for i := range ops {
		if ops[i].Kind >= numKinds {
			continue
		}
		cell := &l[ops[i].Kind][outcomeOf(results[i].Status)]
		if cell != run && count > 0 {
			run.add(count, took)
			count = 0
		}
		run = cell
		count++
	}
	if count > 0 {
		run.add(count, took)
	}
}

// Latencies emits how many operations took how long since the server was made, from when they were started to when their reply
// was made: a count for each bucket (see LatencyBounds), not added up, and the sum in seconds. Kinds and outcomes that never were are left out, but for
// failures of get, set and kinds that were: who looks at rates sees nothing of a counter's first value, and where one fails many do. It may be called at any time, by anyone; emit keeps no slices.
func (s *Server) Latencies(emit func(command, outcome string, buckets []uint64, sum float64)) {
	for kind := range numKinds {
		known := kind == record.Get || kind == record.Set
		for o := range numOutcomes {
			var buckets [numBounds + 1]uint64
			count, nanos := uint64(0), uint64(0)
			for i := range s.totals {
				cell := &s.totals[i].latencies[kind][o]
				for b := range cell.buckets {
					n := cell.buckets[b].Load()
					buckets[coarse[b]] += n
					count += n
				}
				nanos += cell.nanos.Load()
			}
			known = known || count > 0
			if count > 0 || known && o >= endUnavailable {
				emit(kind.String(), outcomeNames[o], buckets[:], float64(nanos)/1e9)
			}
		}
	}
}

// FineLatencies counts all the operations of Latencies in buckets that are narrow enough for percentiles.
func (s *Server) FineLatencies() (counts histogram.Counts) {
	for i := range s.totals {
		for kind := range numKinds {
			for o := range numOutcomes {
				cell := &s.totals[i].latencies[kind][o]
				for b := range counts {
					counts[b] += cell.buckets[b].Load()
				}
			}
		}
	}
	return counts
}
