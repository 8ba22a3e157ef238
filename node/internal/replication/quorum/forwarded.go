package quorum

import (
	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/receipt"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// Forwarded answers a Mutate that another node sent here, perhaps after it has returned. It keeps nothing of call.
func (c *Coordinator) Forwarded(call *message.Call) {
	call.Reply = message.Reply{Status: message.OK}
	p, g := c.group(call.Hash)
	ticket, valid := receipt.ParseTicket(call.Request.Items)
	switch {
	case g == nil:
		call.Reply.Status = message.NotReplica
	case g.self < 0:
		call.Reply.Status, call.Reply.Configuration = message.NotReplica, g.conf
	case !g.members[g.self].replica.Healthy():
		call.Reply.Status = message.NotVoting
	case !valid || !call.Op.Kind.Valid() || p != call.Partition:
		call.Reply.Status = message.Invalid
	case c.pulse.stale(came(call.Request.Came)):
		call.Reply.Status = message.Busy
	default:
		f, op := c.forwardeds.Get().(*forwarded), call.Op
		f.kv = append(append(f.kv[:0], op.Key...), op.Value...)
		op.Key, op.Value = f.kv[:len(op.Key):len(op.Key)], f.kv[len(op.Key):]
		// The answer needs some of the time for its way back; nobody gets more than a client here.
		timeout := min(call.Timeout, c.opts.Timeout)
		began := came(call.Request.Came)
		deadline := clock.Time(began + timeout - timeout/16)
		f.done, f.index, f.p = call.Completion, call.Index, call.Partition
		f.m = mutation{op: op, hash: call.Hash, deadline: deadline, attempts: f.m.attempts[:0], value: f.m.value[:0], done: f,
			began: began, trace: f.m.trace.reuse(trace{call.Trace}), ticket: ticket}
		f.m.arrival = call.Arrival
		f.origins = append(f.origins[:0], call.Origins...)
		f.m.origins, f.m.valueAtOrigin = f.origins, field.KeepsValue.In(&call.Request)
		f.m.limit, _ = field.SizeLimit(&call.Request)
		if call.Timeout > timeout && c.getsOvertime(&op) { // the origin waits that long
			f.m.cutoff = deadline.Add(min(call.Timeout-timeout, c.overtime()))
		}
		c.submit(p, &f.m, false, nil)
		return
	}
	call.Completion.Done(call)
}

// forwarded is a mutation that another node sent here.
type forwarded struct {
	c     *Coordinator
	m     mutation
	done  message.Completion
	index int
	p     ring.Partition
	kv    []byte // the operation's key and value
	// origins backs those of m.
	origins []byte
}

// mutated implements the lane's callback: nobody else has m any more.
func (f *forwarded) mutated(m *mutation) {
	f.traceEnd()
	call := f.c.call()
	call.Index, call.Reply = f.index, message.Reply{Status: message.OK, Result: m.res}
	if m.ticket.ID != 0 {
		call.Recorded = m.recorded
		field.SetResultVersion(&call.Reply, m.version)
	}
	switch {
	case m.res.Status == record.NoStatus && m.unclear:
		call.Reply.Status = message.ClockReject
	case m.res.Status == record.NoStatus, m.res.Cause == record.NoMemory: // see refuse and refuseOversize
		call.Reply.Status = message.Busy
	}
	if m.version.Ticks()%8 == 1 && m.heard != 0 { // a node without clients must know the usual latency too
		f.c.opts.Pace.Writes.Observe(m.heard - m.began)
	}
	f.done.Done(call)
	f.c.recycle(call)
	if cap(f.kv) <= keepBuffer && cap(m.value) <= keepBuffer {
		f.done, m.op = nil, record.Op{}
		f.c.forwardeds.Put(f)
	}
}
