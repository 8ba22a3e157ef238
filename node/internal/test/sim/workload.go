package sim

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/anishathalye/porcupine"

	"kai/node/internal/base/clock"
	"kai/node/internal/replication/session"
	"kai/node/record"
)

// Load says what clients do.
type Load struct {
	Clients, Ops int
	Keys         int
	Flushes      int           // sent by each of two more clients
	Batch        bool          // several operations in one Execute now and then
	Conditional  bool          // mostly operations whose answer depends on whether the key exists
	Restoring    bool          // records of snapshots are brought back, too: older than all, newer than all, or what was read before
	Blindly      bool          // a mutant: records are restored whatever is there
	Expiring     bool          // some of what is stored has expired at once
	Sessions     bool          // what is stored expires in half an hour, or has half an hour ago
	Lapsing      bool          // some of what is stored or touched expires with the next second, while clients look
	Touching     bool          // touch and gat, too; some with a time that has passed
	Large        bool          // some values are too large to go with others
	Gets         int           // the percentage of operations that are gets, beside the usual ones
	Counters     bool          // every key is a counter
	Ordered      bool          // groups of mutations take effect in order: see chooseOrdered
	Gap          time.Duration // longest rest between two batches; 0: 12 ms
	unread       time.Duration // longest wait of a batch in its socket; 0: arrivals are unknown
}

// history gathers what the clients saw.
type history struct {
	mu      sync.Mutex
	start   time.Time
	ops     []porcupine.Operation
	unknown int
	flushes int    // acknowledged
	denied  int    // definitely not applied
	failure string // the first operation that failed
}

// client runs one client against nodes at random, as through a load balancer: a connection stays
// with its node until that dies.
type client struct {
	c       *Cluster
	h       *history
	id      int
	r       rng
	load    Load
	inc     *incarnation
	sess    session.Session
	seen    map[string]record.Version // tokens by key
	count   int
	avoids  int          // how many of the last nodes it never connects to
	inOrder atomic.Bool  // see session.Client; the session of a crashed node may still read it
	arrived atomic.Int64 // likewise
}

func (cl *client) run() {
	time.Sleep(time.Duration(cl.id)*137*time.Microsecond + 1)
	ops, gap := cl.load.Ops, cmp.Or(cl.load.Gap, 12*time.Millisecond)
	if cl.load.Ordered && cl.id >= writers {
		ops, gap = 2*ops, gap/8
	}
	for cl.count < ops {
		time.Sleep(cl.r.between(0, gap))
		if !cl.connect() {
			continue
		}
		if cl.load.Ordered {
			for ins := cl.chooseOrdered(); len(ins) > 0 && cl.inc.alive(); {
				ins = cl.execute(ins)
			}
			continue
		}
		n := 1
		if cl.load.Batch && cl.r.chance(30) {
			n = 2 + cl.r.intn(3)
		}
		ins := make([]input, n)
		for i := range ins {
			ins[i] = cl.choose()
		}
		cl.execute(ins)
	}
}

func (cl *client) connect() bool {
	if cl.sess != nil && cl.inc.alive() && !cl.r.chance(15) {
		return true
	}
	inc := cl.c.nodes[cl.r.intn(len(cl.c.nodes)-cl.avoids)].current()
	if inc == nil || !inc.alive() {
		return false
	}
	client := session.Client{InOrder: cl.inOrder.Load}
	if cl.load.unread > 0 {
		client.Arrival = func() (time.Duration, bool) { return time.Duration(cl.arrived.Load()), false }
		client.Closed = func() bool { return cl.id%2 == 0 }
	}
	cl.inc, cl.sess = inc, inc.Admission.Open(client)
	return true
}

// execute runs operations, and returns those that were deferred.
func (cl *client) execute(ins []input) (deferred []input) {
	n := len(ins)
	ops := make([]record.Op, n)
	for i := range n {
		ops[i] = record.Op{Kind: ins[i].kind, Key: []byte(ins[i].key), Value: []byte(ins[i].arg), CAS: ins[i].token, Delta: ins[i].delta}
		if cl.load.Blindly && (ins[i].kind == record.Restore || ins[i].kind == record.Bury) {
			ops[i].Delta = newest
		}
		if k := ins[i].kind; k == record.Touch || k == record.GetAndTouch {
			ops[i].Expiry = uint32(4_000_000_000 + ins[i].turn%3) // often the one that it has
		}
		if cl.load.Large && ins[i].delta == 0 && ins[i].turn%4 == 0 {
			ops[i].Value = append(ops[i].Value, filler...)
		}
		if ins[i].until > 0 {
			ops[i].Expiry = uint32(cl.h.start.Add(ins[i].until).Unix())
		}
		if ins[i].expired {
			ops[i].Expiry = 1 // second of 1970
		}
		if cl.load.Sessions && ins[i].expired {
			ops[i].Expiry = uint32(cl.h.start.Add(-30 * time.Minute).Unix())
		} else if cl.load.Sessions {
			ops[i].Expiry = uint32(cl.h.start.Add(30 * time.Minute).Unix())
		}
	}
	results := make([]record.Result, n)
	call := time.Since(cl.h.start)
	cl.arrived.Store(int64(clock.Now()))
	if cl.load.unread > 0 && cl.r.chance(40) {
		time.Sleep(cl.r.between(0, cl.load.unread))
	}
	done := make(chan struct{})
	go func(s session.Session, results []record.Result) {
		if cl.inOrder.Load() {
			s.Execute(ops, results)
		} else {
			session.Complete(s, ops, results)
		}
		close(done)
	}(cl.sess, results)
	lost := false
	select {
	case <-done:
	case <-cl.inc.died: // an answer of a process that died on the way never reaches the client
		lost = true
		results = make([]record.Result, n)
	}
	ret := time.Since(cl.h.start)
	cl.h.mu.Lock()
	defer cl.h.mu.Unlock()
	for i, res := range results {
		if res.Cause == record.Deferred && cl.inOrder.Load() {
			return ins[i:]
		}
		if res.Detail != "" && cl.h.failure == "" {
			cl.h.failure = fmt.Sprintf("%v %s after %v: %v, %s", ins[i].kind, ins[i].key, ret-call, res.Status, res.Detail)
		}
		ins[i].from, ins[i].to = call, ret
		out := output{status: res.Status, value: strings.ReplaceAll(string(res.Value), filler, ""), token: res.CAS, number: res.Number}
		out.unknown = lost || res.Status == record.Unknown
		denied := res.Status == record.Unavailable || res.Status == record.Corrupt || res.Status == record.TooLarge
		switch {
		case ins[i].kind == record.Get && (out.unknown || denied):
			cl.h.unknown++
			continue
		case denied && !lost:
			cl.h.denied++
			continue
		}
		op := porcupine.Operation{ClientId: cl.id, Input: ins[i], Output: out, Call: int64(call), Return: int64(ret)}
		if out.unknown {
			cl.h.unknown++
			op.Return, ins[i].to = math.MaxInt64, math.MaxInt64
			op.Input = ins[i]
			op.ClientId = 1000 + len(cl.h.ops) // the client goes on, the operation may too
		}
		if res.Status == record.Found && !lost {
			cl.seen[ins[i].key] = res.CAS
		}
		cl.h.ops = append(cl.h.ops, op)
	}
	return nil
}

// filler makes a value too large to go with others; the model does not know of it.
var filler = strings.Repeat("_", 300<<10)

// choose makes the next operation: text keys and counter keys, every value unique.
func (cl *client) choose() input {
	cl.count++
	k := cl.r.intn(cl.load.Keys)
	in := input{key: fmt.Sprintf("key%d", k), arg: fmt.Sprintf("%d.%d,", cl.id, cl.count), client: cl.id, turn: cl.count}
	pick := func(kinds ...record.OpKind) record.OpKind { return kinds[cl.r.intn(len(kinds))] }
	if cl.load.Gets > 0 && cl.r.chance(cl.load.Gets) {
		return in
	}
	if cl.load.Lapsing && cl.r.chance(60) {
		in.until = time.Now().Truncate(time.Second).Add(time.Second).Sub(cl.h.start)
	}
	if cl.load.Touching && cl.r.chance(30) {
		in.kind, in.expired = pick(record.Touch, record.GetAndTouch, record.GetAndTouch), cl.r.chance(15)
		return in
	}
	if k%3 == 2 || cl.load.Counters { // a counter
		in.delta = uint64(1 + cl.r.intn(9))
		in.arg = strconv.Itoa(cl.id*1_000_000 + cl.count*1000)
		in.kind = pick(record.Get, record.Get, record.Incr, record.Incr, record.Incr, record.Decr, record.Add, record.Set)
		return in
	}
	in.kind = pick(record.Get, record.Get, record.Get, record.Get, record.Set, record.Set, record.Set, record.AppendTo,
		record.AppendTo, record.Prepend, record.Add, record.Replace, record.Delete, record.CompareAndSwap, record.CompareAndSwap)
	if cl.load.Conditional {
		in.kind = pick(record.Get, record.Get, record.Add, record.Add, record.Delete, record.Delete, record.Replace, record.AppendTo)
	}
	if cl.load.unread > 0 && cl.r.chance(30) {
		in.kind = pick(record.Set, record.Delete)
	}
	if cl.load.Restoring && cl.r.chance(30) {
		in.kind = pick(record.Restore, record.Restore, record.Bury)
		in.delta = uint64(cl.seen[in.key])
		switch cl.r.intn(3) {
		case 0:
			in.delta = oldest
		case 1:
			in.delta = newest
		}
		if in.delta == 0 {
			in.delta = oldest
		}
	}
	switch in.kind {
	case record.Set, record.Add, record.Replace, record.CompareAndSwap:
		in.expired = cl.load.Expiring && cl.r.chance(30)
	}
	if in.kind == record.CompareAndSwap {
		if in.token = cl.seen[in.key]; in.token == 0 {
			in.kind, in.expired = record.Get, false
		}
	}
	return in
}

// sorted returns the history in the order of calls.
func (h *history) sorted() []porcupine.Operation {
	slices.SortFunc(h.ops, func(a, b porcupine.Operation) int {
		if a.Call != b.Call {
			return int(a.Call - b.Call)
		}
		return cmp.Or(a.ClientId%1000-b.ClientId%1000, strings.Compare(a.Input.(input).arg, b.Input.(input).arg))
	})
	return h.ops
}
