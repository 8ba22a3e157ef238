package health

import (
	"context"
	"slices"
	"sync"
	"time"

	"kai/node/console"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/histogram"
)

const (
	step         = 10 * time.Second
	stepSeconds  = int64(step / time.Second)
	historySteps = int(time.Hour / step)
	recentWindow = 5 * time.Minute
	recentSteps  = int(recentWindow / step)
)

// Clients is the memcache server's statistics.
type Clients interface {
	Counters(emit func(name string, n uint64))
	Refusals(emit func(cause, fix string, count uint64))
	Latencies(emit func(command, outcome string, buckets []uint64, sum float64))
	FineLatencies() histogram.Counts
}

// sample counts the client traffic of one step. It is part of the history query's answer.
type sample struct {
	Time     int64            `json:"t"` // the end of the step, in Unix seconds
	Reads    uint64           `json:"r,omitzero"`
	Writes   uint64           `json:"w,omitzero"`
	Errors   uint64           `json:"e,omitzero"`
	Refusals uint64           `json:"x,omitzero"`
	Fine     histogram.Counts `json:"f,omitzero"`
}

func (s *sample) requests() uint64 { return s.Reads + s.Writes }

func (s *sample) add(o *sample) {
	s.Reads, s.Writes = s.Reads+o.Reads, s.Writes+o.Writes
	s.Errors, s.Refusals = s.Errors+o.Errors, s.Refusals+o.Refusals
	for i, n := range o.Fine {
		s.Fine[i] += n
	}
}

func (s *sample) subtract(o *sample) {
	s.Reads, s.Writes = s.Reads-o.Reads, s.Writes-o.Writes
	s.Errors, s.Refusals = s.Errors-o.Errors, s.Refusals-o.Refusals
	for i, n := range o.Fine {
		s.Fine[i] -= n
	}
}

// totals are the counters since the node started.
type totals struct {
	sample
	causes   []console.RefusalCount // in a fixed order
	shedding uint64                 // seconds
}

// sampler keeps the last hour of a node's traffic. It only reads counters that exist anyway.
type sampler struct {
	clients Clients
	also    func() // Options.Sample

	mu      sync.Mutex
	samples []*sample // ascending, at most historySteps
	totals  []totals  // at the ends of the last recentSteps steps; never empty
	// early counts the requests and errors from before the node served a cluster.
	early struct{ requests, errors uint64 }
}

func newSampler(clients Clients) *sampler {
	s := &sampler{clients: clients}
	s.totals = []totals{s.read()}
	return s
}

func (s *sampler) read() (t totals) {
	t.Fine = s.clients.FineLatencies()
	s.clients.Latencies(func(command, outcome string, buckets []uint64, _ float64) {
		var n uint64
		for _, inBucket := range buckets {
			n += inBucket
		}
		if command == "get" {
			t.Reads += n
		} else {
			t.Writes += n
		}
		if outcome == "unavailable" || outcome == "unknown" || outcome == "corrupt" {
			t.Errors += n
		}
	})
	s.clients.Refusals(func(cause, fix string, n uint64) {
		t.Refusals += n
		t.causes = append(t.causes, console.RefusalCount{Cause: cause, Fix: fix, Count: n})
	})
	s.clients.Counters(func(name string, n uint64) {
		if name == "kai_shedding_seconds" {
			t.shedding = n
		}
	})
	return t
}

// run samples at multiples of step on the wall clock, so that the samples of all nodes line up.
func (s *sampler) run(ctx context.Context) {
	for {
		end := time.Now().Truncate(step).Add(step)
		if !beat.Sleep(ctx, time.Until(end)) {
			return
		}
		if now := time.Now(); !now.Before(end) { // otherwise the clock was set back
			s.take(now.Truncate(step).Unix())
		}
		if s.also != nil {
			s.also()
		}
	}
}

func (s *sampler) take(end int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.read()
	next := now.sample
	next.subtract(&s.totals[len(s.totals)-1].sample)
	next.Time = end
	s.samples = slices.DeleteFunc(s.samples, func(old *sample) bool {
		return old.Time >= end || old.Time <= end-int64(historySteps)*stepSeconds
	})
	s.samples = append(s.samples, &next)
	s.totals = append(slices.Delete(s.totals, 0, max(0, len(s.totals)-recentSteps+1)), now)
}

// after returns the samples that end after a Unix time.
func (s *sampler) after(q historyQuestion) []sample {
	s.mu.Lock()
	defer s.mu.Unlock()
	first := len(s.samples)
	for first > 0 && s.samples[first-1].Time > q.Since {
		first--
	}
	answer := make([]sample, len(s.samples)-first)
	for i := range answer {
		answer[i] = *s.samples[first+i]
	}
	return answer
}

// excuse keeps the requests so far out of recent. Before the bootstrap they all fail, and no replica is to blame.
func (s *sampler) excuse() {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.read()
	s.early.requests, s.early.errors = now.requests(), now.Errors
}

// recent returns the counts up to this moment, and the request rate of the last step.
func (s *sampler) recent() (r Recent, perSecond float64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now, oldest, latest := s.read(), &s.totals[0], &s.totals[max(0, len(s.totals)-2)]
	since := func(t *totals) (requests, errors uint64) {
		return now.requests() - max(t.requests(), s.early.requests), now.Errors - max(t.Errors, s.early.errors)
	}
	r.Requests, r.Errors = since(oldest)
	r.LatestRequests, r.LatestErrors = since(latest)
	r.SheddingSeconds = now.shedding - oldest.shedding
	for i, c := range now.causes {
		if c.Count -= oldest.causes[i].Count; c.Count > 0 {
			r.Refusals = append(r.Refusals, c)
		}
	}
	if n := len(s.samples); n > 0 {
		perSecond = float64(s.samples[n-1].requests()) / step.Seconds()
	}
	return r, perSecond
}
