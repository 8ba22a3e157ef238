package quorum

import "kai/node/record"

// Meter bounds the memory of the large values that a session's gets hold.
type Meter interface {
	// Charge reports whether the session may hold that many more bytes. It is called during Execute, on any goroutine,
	// and must not block.
	Charge(bytes int) bool
}

// DetailNoMemory marks a get that is Unavailable because the Meter refused its value. The result's Number estimates
// the value's size. The caller should repeat the get when it has memory.
const DetailNoMemory = "no memory for the value"

const (
	// meteredBytes is the size from which a value is charged.
	meteredBytes = 4 << 10
	// unchargedBytes is the largest value that a get reads from the local disk before it is charged, unless its session
	// expects large ones.
	unchargedBytes = 64 << 10
	// BulkBytes is the size from which a value should travel apart from small messages: see message.Request.Bulk.
	BulkBytes = 8 << 10
)

// SetMeter has the session charge large values to m.
func (s *Session) SetMeter(m Meter) { s.meter = m }

// afford reports whether the read may hold a record of that size. The caller holds o.mu, or o is decided.
func (o *readOp) afford(bytes int) bool {
	if bytes < meteredBytes || bytes <= o.size || o.meter == nil {
		return true
	}
	more := bytes - o.size
	o.size = bytes
	return o.meter.Charge(more)
}

// fetchLarge asks member i for a value that it has left out because of its size, once the Meter has taken the estimate.
func (o *readOp) fetchLarge(i, estimate int) {
	o.mu.Lock()
	if o.state == reading && !o.afford(estimate) {
		o.finish(unaffordable)
	}
	wanted := o.state == reading
	o.large = true
	o.mu.Unlock()
	if wanted {
		o.send(i, false)
	} else {
		o.drop()
	}
}

// noMemory fills res for a read whose value the Meter refused. It is not inlined, to keep every connection's stack
// small.
//
//go:noinline
func (o *readOp) noMemory(res *record.Result) { *res = noMemory(uint64(o.size)) }

// closer reports whether the read needs more than its first replies.
func (s readState) closer() bool { return s == differs || s == failed }
