// Package flight keeps what became of single requests: which replica said what, and when. Each request fills a record on its
// way, which costs it a few stores; at its end it is thrown away, but for those that were slow, failed, or found replicas that differ.
package flight

import (
	"encoding/binary"
	"encoding/hex"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// Class says why a flight is kept: a set.
type Class uint8

const (
	// Slow took Options.Slow or longer.
	Slow Class = 1 << iota
	// Failed was unavailable, of unknown outcome, or corrupt.
	Failed
	// Diverged found that replicas differ.
	Diverged
	// Sampled was chosen before it began; see Recorder.Begin.
	Sampled
	// Hinted was written while a replica was known not to take it, so that it will be told later.
	Hinted
	classes = iota
)

var classNames = [classes]string{"slow", "failed", "diverged", "sampled", "hinted"}

// ClassOf is the class of that name.
func ClassOf(name string) (Class, bool) {
	for i, n := range classNames {
		if n == name {
			return 1 << i, true
		}
	}
	return 0, false
}

// Names of the classes in c.
func (c Class) Names() (names []string) {
	for i, n := range classNames {
		if c&(1<<i) != 0 {
			names = append(names, n)
		}
	}
	return names
}

// Context is what connects the parts of a request on several nodes, in the 25 bytes that a message has for it: 16 of the trace, 8 of the span that asks, and flags.
type Context [message.TraceLen]byte

// NewContext is one of a new trace; not for secrets.
func NewContext() (c Context) {
	for at := 0; at < 24; at += 8 {
		// No part is zero. The fixed bit is one that ratio samplers ignore.
		binary.BigEndian.PutUint64(c[at:], rand.Uint64()|1) //nolint:gosec // names, not secrets
	}
	return c
}

// Sampled reports whether all nodes are to keep their part.
func (c *Context) Sampled() bool { return message.Sampled((*[message.TraceLen]byte)(c)) }

// Sample says that all nodes are to keep their part.
func (c *Context) Sample() { c[24] |= 1 }

// flagInternal is Kai's own bit among a Context's flags.
const flagInternal = 0x80

// MarkInternal says that no client sent the request.
func (c *Context) MarkInternal() { c[24] |= flagInternal }

// MarkedInternal reports whether MarkInternal was called.
func (c *Context) MarkedInternal() bool { return c[24]&flagInternal != 0 }

// Span is a name for a span; never 0, which is none. Not for secrets.
func Span() uint64 { return rand.Uint64() | 1 } //nolint:gosec // names, not secrets

// From is c as the span of that name tells it to other nodes.
func (c Context) From(span uint64) Context {
	binary.LittleEndian.PutUint64(c[16:], span)
	return c
}

// Trace is the trace's id in hexadecimal.
func (c Context) Trace() string { return hex.EncodeToString(c[:16]) }

// Answer is what a replica said to one message.
type Answer struct {
	At     time.Duration // since the request began; 0: it has not answered
	Ballot record.Ballot
	Timing message.Timing // by its own account; of a message about several keys, of all of them
	Status message.Status
	Digest bool // it was asked for the ballot alone
}

// Step is one message to one replica.
type Step struct {
	Node ring.NodeID
	Kind message.Kind
	Sent time.Duration // since the request began
	Span uint64        // the span that the replica was told to be part of; 0: none
	Answer
}

// Part is what a node did for one message of a request that was sampled elsewhere. Its Context is that of the message.
type Part struct {
	Context
	Kind      message.Kind
	Partition ring.Partition
	Began     time.Time
	Took      time.Duration // until the reply was ready to be sent
	Timing    message.Timing
	Status    message.Status
}

// Flight is one request that was kept. It is not changed any more.
type Flight struct {
	Context
	Began     time.Time
	Took      time.Duration
	Op        record.OpKind
	Partition ring.Partition
	Key       uint64 // a hash, salted anew at each start: who has the key can tell, who has the hash cannot
	Status    record.Status
	Detail    string
	Class     Class
	// Batch is how many operations were read together: all are answered when the last is decided. 0: it was run for another node.
	Batch int
	// Forwarded: this node ran it for another one, whose flight has the same trace.
	Forwarded bool
	Steps     []Step
	// BatchID is equal for requests that were sent together, also on the nodes that they were forwarded to.
	BatchID uint64
	// Internal is true if no client sent the request.
	Internal bool
	// Parent is the application's span; zero if the request named none.
	Parent [8]byte
	// Peer is the other end of the client's connection, and Client what a load balancer reported. Either may be nil.
	Peer, Client net.Addr
	// Nearest is true if one replica answered a get, without a quorum.
	Nearest bool
}

// Options of New.
type Options struct {
	// Slow is how long a request takes at least to be kept for that.
	Slow time.Duration
	// Ratio of all requests is kept by chance: from 0 for none to 1 for all.
	Ratio float64
	// Sampler, if not nil, decides head sampling without a rate limit. A Ratio above 0 thins what it samples.
	Sampler *Sampler
	// Admit, if not nil, is called for each request that Sampler chooses. If it returns false, the request is not
	// sampled.
	Admit func() bool
	// Steady applies without Ratio and Sampler. One read and one write of clients are sampled in each such interval,
	// and up to Rate requests a second whose parent is sampled. With 0, none are.
	Steady time.Duration
	// IgnoreParents disregards the traces that applications name.
	IgnoreParents bool
	// Export, if not nil, hears of each flight that is kept, once, on the request's own goroutine: it must not block.
	Export func(*Flight)
	// ExportPart is Export for parts of requests that other nodes sampled.
	ExportPart func(Part)
	// Keep is how many batches of each class are remembered (256), Rate how many flights of each class may come in a
	// second (100). Internal requests have their own Rate, and a quarter of Keep.
	Keep, Rate int
}

// Recorder remembers flights. Its methods are safe for concurrent use; on a nil Recorder nothing is kept.
type Recorder struct {
	o       Options
	born    time.Time     // when it was made,
	bornAt  time.Duration // and that by clock.Now
	salt    uint64
	kept    [classes]atomic.Uint64
	dropped [classes]atomic.Uint64

	steadyReads, steadyWrites pace

	mu                sync.Mutex
	serial            uint64
	clients, internal origin
}

// origin separates internal requests from those of clients, so that a restore cannot crowd the clients' out.
type origin struct {
	limits    [classes]limiter
	histories [classes]history // guarded by Recorder.mu
}

func (r *Recorder) origin(internal bool) *origin {
	if internal {
		return &r.internal
	}
	return &r.clients
}

// limiter lets so many through in each second, roughly: who comes as one ends may be counted in either.
type limiter struct {
	second atomic.Int64
	count  atomic.Int64
}

func (l *limiter) allow(now time.Duration, rate int) bool {
	if s := int64(now / time.Second); l.second.Load() != s && l.second.Swap(s) != s {
		l.count.Store(0)
	}
	return l.count.Load() < int64(rate) && l.count.Add(1) <= int64(rate)
}

// New makes a recorder.
func New(o Options) *Recorder {
	if o.Keep == 0 {
		o.Keep = 256
	}
	if o.Rate == 0 {
		o.Rate = 100
	}
	return &Recorder{o: o, born: time.Now(), bornAt: clock.Now(), salt: rand.Uint64()} //nolint:gosec // it hides keys from who reads along, in this process' life
}

// Classify tells why a request that took that long is to be kept; 0: it is not, perhaps because there were too many of its classes
// in this second, which is counted. besides is what is known beside its duration and status: Diverged, Sampled, Hinted. It is to be asked once for
// each request.
func (r *Recorder) Classify(took time.Duration, s record.Status, besides Class) (c Class) {
	return r.ClassifyFrom(false, took, s, besides)
}

// ClassifyFrom is Classify for a request that may be internal.
func (r *Recorder) ClassifyFrom(internal bool, took time.Duration, s record.Status, besides Class) (c Class) {
	if r == nil {
		return 0
	}
	c = besides
	if took >= r.o.Slow {
		c |= Slow
	}
	switch s {
	case record.Unavailable, record.Unknown, record.Corrupt:
		c |= Failed
	}
	if c == 0 || c&Sampled != 0 { // a sampled request is kept anyway, with all its classes
		return c
	}
	// The limits follow the wall clock's seconds, so that a busy origin and its coordinator keep the same requests.
	now, limits := clock.Now()-r.bornAt+time.Duration(r.born.Nanosecond()), &r.origin(internal).limits
	for i := range classes {
		if c&(1<<i) != 0 && !limits[i].allow(now, r.o.Rate) {
			r.dropped[i].Add(1)
			c &^= 1 << i
		}
	}
	return c
}

// AddPart exports a part of a request that another node sampled.
func (r *Recorder) AddPart(p Part) {
	if r != nil && r.o.ExportPart != nil {
		r.o.ExportPart(p)
	}
}

// Add remembers f, of the classes that Classify told. began is what clock.Now was then. f is the recorder's from then on.
func (r *Recorder) Add(f *Flight, began time.Duration, hash uint64) {
	f.Began = r.born.Add(began - r.bornAt)
	f.Key = ring.Hash(binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, r.salt), hash))
	r.remember(f)
	if r.o.Export != nil {
		r.o.Export(f)
	}
}

// Counts emits, by class, how many were kept since the start, and how many were not because there were too many.
func (r *Recorder) Counts(emit func(class string, kept, dropped uint64)) {
	if r == nil {
		return
	}
	for i, name := range classNames {
		emit(name, r.kept[i].Load(), r.dropped[i].Load())
	}
}
