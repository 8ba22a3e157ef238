package quorum

import (
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// manyRead is one message that asks one node for what the reads of a segment want of it.
type manyRead struct {
	c       *Coordinator
	replica Replica
	items   []byte
	asks    []ask
	trace   trace // of the one sampled read
	large   bool  // it asks for a value that is expected to be large
	nearest bool  // it has a nearest read
}

// ask is one read's part of it.
type ask struct {
	o      *readOp
	member int // whose answer it is, in o's group
	digest bool
}

// ask has member i of o's group asked, together with what else the segment wants of that node.
func (s *Session) ask(o *readOp, i int, digest bool) {
	r := o.g.members[i].replica
	var m *manyRead
	for _, have := range s.many {
		// A message carries one context, and every sampled read needs its replica's span.
		if have.replica == r && len(have.asks) < message.MaxItems && !(o.trace.sampled() && have.trace.sampled()) {
			m = have
		}
	}
	if m == nil {
		m = s.c.manies.Get().(*manyRead)
		m.replica = r
		s.many = append(s.many, m)
	}
	if o.trace.sampled() {
		m.trace = trace{o.trace.ask(i)}
	}
	m.items = message.AppendItem(m.items, message.Item{Epoch: o.g.conf.Epoch, Digest: digest, Key: o.key})
	m.large = m.large || !digest && s.large
	m.nearest = m.nearest || o.nearest.asked != 0
	m.asks = append(m.asks, ask{o, i, digest})
}

// near is the members of g that the reads of this segment ask already, or else those that its mutations
// have something for: asking the same ones makes fewer messages, and fewer nodes are woken for it.
func (s *Session) near(g *Group) (m mask) {
	for _, have := range s.many {
		m |= g.with(have.replica)
	}
	if m != 0 {
		return m
	}
	for _, r := range s.touched {
		m |= g.with(r)
	}
	return m
}

// askAll sends what ask gathered.
func (s *Session) askAll() {
	for i, m := range s.many {
		s.many[i] = nil
		r := m.replica
		m.send() // m is not ours any more
		r.Flush()
	}
	s.many = s.many[:0]
}

func (m *manyRead) send() {
	c, call := m.c, m.c.call()
	call.Request = message.Request{Kind: message.ReadMany, Era: m.asks[0].o.era, Items: m.items, Timeout: m.asks[0].o.timeout}
	call.Trace = m.trace.context
	call.Bulk = m.large
	field.LeafSums.Set(&call.Request, true)
	if m.nearest {
		field.SetNearest(&call.Request)
	}
	call.Completion = m
	m.replica.Send(call)
	c.recycle(call)
}

// Done hands out the answers.
func (m *manyRead) Done(call *message.Call) {
	rest, s, now := call.Reply.Items, call.Reply.Status, m.c.traceTime(&call.Reply)
	alone, values, valueBytes := false, 0, 0
	for i := range m.asks {
		x := &m.asks[i]
		a, ok := message.Answer{Status: s}, true
		if s == message.OK {
			if a, rest, ok = message.NextAnswer(rest); !ok {
				s = message.TimedOut // not understood
				a = message.Answer{Status: s}
			}
		}
		if a.Status == message.Busy && s == message.OK && !x.digest { // too large to be one of many
			x.o.fetchLarge(x.member, valueBytes/max(values, 1))
			alone = true
			continue
		}
		if len(a.Record) > 0 {
			values, valueBytes = values+1, valueBytes+len(a.Record)
		}
		if len(a.Record) > 0 && record.Check(x.o.key, a.Record) != nil {
			a = message.Answer{Status: message.Corrupt}
		}
		if a.Summed {
			if x.o.takeSum(x.member, x.digest, a.Sum, call.LaterEra, call.Reply.Timing, now); x.digest {
				continue
			}
		}
		x.o.answered(x.member, x.digest, a, call.LaterEra, call.Reply.Timing, now)
	}
	if alone {
		m.replica.Flush()
	}
	m.release()
}

func (m *manyRead) release() {
	clear(m.asks)
	m.large, m.nearest = false, false
	m.asks, m.items, m.replica, m.trace = m.asks[:0], m.items[:0], nil, trace{}
	m.c.manies.Put(m)
}
