package replica

import (
	"runtime"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	"kai/node/internal/wire/message"
)

// maxDisk bounds the goroutines that read the disk for calls, maxQueued the calls that wait for one of them, and maxQueuedBytes what they bring:
// this node's clients do not wait for a disk that hangs, they ask other replicas, and come again.
const (
	maxDisk        = 64
	maxQueued      = 16_384
	maxQueuedBytes = 64 << 20
)

// diskQueue is the calls whose keys are not in memory.
type diskQueue struct {
	mu      sync.Mutex
	workers int
	queue   []*message.Call
	bytes   int          // of queue
	helpers atomic.Int32 // see answerCold

	large *semaphore.Weighted // see getWithin
}

// brought is how many bytes a copy of call takes.
func brought(call *message.Call) int {
	return len(call.Key) + len(call.Request.Record) + len(call.Request.Items)
}

// aside has call answered by a goroutine that may wait for the disk: who brings calls brings those of
// many clients, and must go on.
func (r *Replica) aside(call *message.Call) {
	if !r.disk.take(r, call) {
		call.Reply = message.Reply{Status: message.Busy}
		call.Completion.Done(call)
	}
}

// take has a copy of call answered; false: too many wait.
func (d *diskQueue) take(r *Replica, call *message.Call) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.workers < maxDisk:
		d.workers++
		go r.readDisk(call.Keep())
	case len(d.queue) < maxQueued && d.bytes < r.opts.QueueBytes:
		d.queue = append(d.queue, call.Keep())
		d.bytes += brought(call)
	default:
		return false
	}
	return true
}

// growStack gives a new goroutine a 16 KiB stack while it has few frames to copy. Growing it step by step inside the
// table's lookup costs more than the lookup.
//
//go:noinline
func growStack() {
	var frame [12 << 10]byte
	runtime.KeepAlive(&frame)
}

func (r *Replica) readDisk(call *message.Call) {
	growStack()
	for call != nil {
		if !r.divert(call) {
			r.send(call, true)
		}
		call = r.disk.next()
	}
}

// next returns the next call, or nil: then its caller ends.
func (d *diskQueue) next() *message.Call {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.queue) == 0 {
		d.queue = nil
		d.workers--
		return nil
	}
	call := d.queue[0]
	d.queue[0] = nil
	d.queue = d.queue[1:]
	d.bytes -= brought(call)
	return call
}
