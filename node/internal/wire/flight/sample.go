package flight

import (
	"encoding/binary"
	"math/bits"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"kai/node/internal/base/caller"
	"kai/node/internal/wire/tracing"
	"kai/node/record"
)

// Sampler is one of OpenTelemetry's head samplers. It has no rate limit.
type Sampler struct {
	// Ratio is the fraction of trace IDs that are sampled: 1 for always_on and 0 for always_off.
	Ratio float64
	// ParentBased leaves the decision to the application's traceparent, if there is one.
	ParentBased bool
}

// samples decides as the Go SDK's TraceIDRatioBased does, so that it agrees with applications that use the same ratio.
func (s *Sampler) samples(trace []byte, parent *caller.Parent) bool {
	if s.ParentBased && parent != nil {
		return parent.Sampled
	}
	return s.Ratio >= 1 || binary.BigEndian.Uint64(trace[8:16])>>1 < uint64(s.Ratio*(1<<63))
}

// steadyBurst is how many requests are sampled in a row after a quiet period.
const steadyBurst = 10

// pace is a token bucket that costs a refused request one atomic load.
type pace struct{ due atomic.Int64 }

func (p *pace) allow(now, interval time.Duration) bool {
	due := p.due.Load()
	return int64(now) >= due && p.due.CompareAndSwap(due, max(due, int64(now-(steadyBurst-1)*interval))+int64(interval))
}

// Parent returns the application's span that op belongs to, or nil.
func (r *Recorder) Parent(op *record.Op, from *caller.Caller) *caller.Parent {
	if r.o.IgnoreParents {
		return nil
	}
	return from.Parent(op.Key)
}

// Begin makes the head sampling decision for op, once, at the time began. from is nil for Kai's own requests. The
// context is zero unless the request is sampled or belongs to an application's trace.
func (r *Recorder) Begin(began time.Duration, op *record.Op, from *caller.Caller) (c Context) {
	if r == nil {
		return c
	}
	parent := r.Parent(op, from)
	if parent != nil {
		copy(c[:], parent.Trace[:])
		c = c.From(Span())
		if !parent.Sampled {
			c[24] |= tracing.UnsampledParent
		}
	}
	var sampled bool
	switch {
	case r.o.Sampler != nil:
		if parent == nil {
			c = NewContext()
		}
		sampled = r.o.Sampler.samples(c[:16], parent) &&
			(r.o.Ratio <= 0 || parent != nil && parent.Sampled || r.chance()) &&
			(r.o.Admit == nil || r.o.Admit())
	case parent != nil && parent.Sampled:
		sampled = (r.o.Ratio > 0 || r.o.Steady > 0) && r.belowSampleRate(began)
	case r.o.Ratio > 0:
		sampled = r.Sample(began)
	case r.o.Steady > 0 && parent == nil && from != nil:
		// A batch starts its mutations first, so they would take every token of a shared bucket.
		bucket := &r.steadyReads
		if op.Mutates() {
			bucket = &r.steadyWrites
		}
		sampled = bucket.allow(began, r.o.Steady)
	}
	if !sampled {
		if parent == nil {
			return Context{}
		}
		return c
	}
	if c == (Context{}) {
		c = NewContext()
	}
	if from == nil {
		c.MarkInternal()
	}
	c.Sample()
	return c
}

// Sample reports whether Options.Ratio chooses a request that began then, within Options.Rate.
func (r *Recorder) Sample(began time.Duration) bool {
	return r != nil && r.chance() && r.belowSampleRate(began)
}

func (r *Recorder) chance() bool {
	return r.o.Ratio >= 1 || r.o.Ratio > 0 && rand.Float64() < r.o.Ratio //nolint:gosec // guards nothing
}

func (r *Recorder) belowSampleRate(now time.Duration) bool {
	i := bits.TrailingZeros8(uint8(Sampled))
	if !r.clients.limits[i].allow(now-r.bornAt, r.o.Rate) {
		r.dropped[i].Add(1)
		return false
	}
	return true
}
