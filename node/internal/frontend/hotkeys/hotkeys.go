// Package hotkeys samples one node's client requests to find the most requested keys and the largest values. Its
// memory is fixed, and a request that is not sampled takes no lock, allocation or clock reading.
// ../../ops/inspect/DESIGN.md explains the method.
package hotkeys

import (
	"context"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/record"
)

const (
	// Window is the time constant with which samples fade.
	Window = time.Minute
	// LargeBytes is the size from which every value is considered. Smaller ones are considered only if sampled.
	LargeBytes = 4 << 10
	// LargeWindow is how long a large key stays listed after its last use.
	LargeWindow = periods * periodTime

	// The stride is the mean number of requests per sample. It adapts to keep the samples per tick below maxSamples.
	minStride  = 16
	maxStride  = 1 << 16
	maxSamples = 1000
	tick       = time.Second
)

// Sampler is safe for concurrent use.
type Sampler struct {
	// Every request reads these two, and they rarely change.
	stride atomic.Int64
	floor  atomic.Int64 // the smallest value that is considered without being sampled
	_      [64]byte     // keeps writes to mu off their cache line

	mu      sync.Mutex
	samples int // since the last tick or change of the stride
	faded   time.Time
	*tables // nil until the first use; see lock
}

type tables struct {
	hot   hotTable
	large largeTable
}

// New returns an empty Sampler. The caller runs it.
func New() *Sampler {
	s := &Sampler{faded: time.Now()}
	s.stride.Store(minStride)
	s.floor.Store(LargeBytes)
	return s
}

// lock locks s.mu, and allocates the tables on first use. A simulation starts thousands of nodes that never use them.
func (s *Sampler) lock() {
	if s.mu.Lock(); s.tables == nil {
		s.tables = new(tables)
		s.large.began = s.faded
	}
}

// Run ages the samples until ctx ends. It always returns nil.
func (s *Sampler) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-beat.Next(tick):
		}
		s.lock()
		s.age()
		if stride := s.stride.Load(); s.samples < maxSamples/4 && stride > minStride {
			s.stride.Store(stride / 2)
		}
		s.samples = 0
		s.mu.Unlock()
	}
}

// age brings the tables up to the present. s.mu is held.
func (s *Sampler) age() {
	now := time.Now()
	s.hot.fade(now.Sub(s.faded))
	s.faded = now
	s.large.rotate(now)
	s.publishFloor()
}

func (s *Sampler) publishFloor() {
	if floor := int64(max(LargeBytes, s.large.floor())); floor != s.floor.Load() {
		s.floor.Store(floor)
	}
}

// Countdown is one session's distance to its next sample. The zero value is ready for use.
type Countdown struct {
	stride int64
	skip   int
}

// draw picks a geometric distance, which gives each request the same chance whatever its place in a batch, in a
// repeating pattern or in the life of a connection.
func (c *Countdown) draw() int { return int(rand.ExpFloat64() / -math.Log1p(-1/float64(c.stride))) }

// Observe looks at a batch that a session has executed.
func (s *Sampler) Observe(c *Countdown, ops []record.Op, results []record.Result) {
	if stride := s.stride.Load(); stride != c.stride {
		c.stride = stride
		c.skip = c.draw()
	}
	for ; c.skip < len(ops); c.skip += 1 + c.draw() {
		s.sample(&ops[c.skip], &results[c.skip], c.stride)
	}
	c.skip -= len(ops)
	floor := int(s.floor.Load())
	for i := range ops {
		if len(ops[i].Value) >= floor || len(results[i].Value) >= floor {
			s.lock()
			s.noteSize(&ops[i], &results[i])
			s.mu.Unlock()
		}
	}
}

func (s *Sampler) sample(op *record.Op, result *record.Result, weight int64) {
	if record.Internal(op.Key) {
		return
	}
	s.lock()
	defer s.mu.Unlock()
	s.hot.add(op.Key, op.Mutates(), float64(weight))
	s.noteSize(op, result)
	if s.samples++; s.samples >= maxSamples {
		s.samples = 0
		s.stride.Store(min(2*s.stride.Load(), maxStride))
	}
}

// noteSize offers the value that an operation read or stored. After an append it knows only a lower bound.
func (s *Sampler) noteSize(op *record.Op, result *record.Result) {
	size := 0
	switch result.Status {
	case record.Found:
		size = len(result.Value)
	case record.Stored:
		size = len(op.Value)
	}
	if size > 0 && !record.Internal(op.Key) {
		s.large.add(op.Key, size)
		s.publishFloor()
	}
}

// Report is one node's sample. Nodes exchange it as JSON.
type Report struct {
	// Rate is the estimated number of requests per second, and Stride the current number of requests per sample.
	Rate   float64 `json:"rate"`
	Stride int     `json:"stride"`
	Hot    []Hot   `json:"hot"`
	Large  []Large `json:"large"`
}

// Report returns up to limit of the hottest keys, and as many of the largest.
func (s *Sampler) Report(limit int) Report {
	s.lock()
	s.age()
	r := Report{Rate: s.hot.rate(s.hot.total), Stride: int(s.stride.Load()), Hot: s.hot.all(), Large: s.large.all()}
	s.mu.Unlock()
	r.Hot, r.Large = Hottest(r.Hot, limit), Largest(r.Large, limit)
	return r
}

// Correct replaces the size of each key, unless it was used after Seen. A size of 0 removes the key.
func (s *Sampler) Correct(sizes []Large) {
	s.lock()
	defer s.mu.Unlock()
	for _, size := range sizes {
		s.large.correct(size)
	}
	s.publishFloor()
}

// slotKey holds a key without an allocation.
type slotKey struct {
	length uint8
	bytes  [record.MaxKey]byte
}

func (k *slotKey) get() []byte    { return k.bytes[:k.length] }
func (k *slotKey) set(key []byte) { k.length = uint8(copy(k.bytes[:], key)) }
