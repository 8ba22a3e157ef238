package sim

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"

	"kai/node/record"
)

// input and output are what a client asked and heard, as the model sees it. The model is written
// anew, from memcached's protocol.txt, and shares no code with record.Op.Apply.
type input struct {
	kind  record.OpKind
	key   string
	arg   string
	delta uint64
	token record.Version
	// expired: what is stored has expired already.
	expired bool
	// until is when what is stored expires, 0 for never; from and to are when the operation was asked and answered. All since the history's start.
	until, from, to time.Duration
	// client and turn: what one client asks of a key in one batch takes effect in its order. 0: nobody asked.
	client, turn int
	// ordered says that the history is judged by acrossKeys.
	ordered bool
}

type output struct {
	status record.Status
	value  string
	token  record.Version
	number uint64
	// unknown: the operation may take effect at any time from its call on.
	unknown bool
}

// state of one key. The token is 0 until a client has seen it.
type state struct {
	live  bool
	until time.Duration // as in input
	value string
	token record.Version
	turns [maxTurns]uint16 // of each client, the last
}

// maxTurns is how many clients' batches are judged by the order of their operations.
const maxTurns = 6

// model is the sequential memcache register; an operation of unknown outcome always applies, since
// it may be placed at the end, where nobody looks.
var model = porcupine.Model{
	Partition: func(h []porcupine.Operation) [][]porcupine.Operation {
		byKey := map[string][]porcupine.Operation{}
		var keys []string
		for _, o := range h {
			k := o.Input.(input).key
			if byKey[k] == nil {
				keys = append(keys, k)
			}
			byKey[k] = append(byKey[k], o)
		}
		var parts [][]porcupine.Operation
		for _, k := range keys {
			parts = append(parts, byKey[k])
		}
		return parts
	},
	Init: func() any { return state{} },
	Step: func(s, in, out any) (bool, any) {
		was, asked, answered := s.(state), in.(input), out.(output)
		ok, now := step(was, asked, answered)
		if now.turns = was.turns; asked.turn > 0 && asked.client < maxTurns && !answered.unknown {
			ok = ok && asked.turn > int(was.turns[asked.client])
			now.turns[asked.client] = uint16(asked.turn)
		}
		return ok, now
	},
	Equal: func(a, b any) bool { return a == b },
	DescribeOperation: func(in, out any) string {
		i, o := in.(input), out.(output)
		return fmt.Sprintf("%v %s %q token=%d until=%v expired=%v -> %v %q token=%d number=%d unknown=%v", i.kind, i.key, i.arg, i.token, i.until, i.expired, o.status, o.value, o.token, o.number, o.unknown)
	},
}

// lapsing is the model where records expire while clients look. Nodes judge that by their clocks, before their answer is out: so an operation about that
// moment may take the record for live or not, whatever the one before it has said.
var lapsing = (&porcupine.NondeterministicModel{
	Partition: model.Partition,
	Init:      func() []any { return []any{model.Init()} },
	Step: func(s, in, out any) (next []any) {
		was, asked := s.(state), in.(input)
		if was.until == 0 || asked.from < was.until {
			if ok, now := model.Step(was, in, out); ok {
				next = append(next, now)
			}
		}
		if was.until > 0 && asked.to >= was.until {
			if ok, now := model.Step(state{turns: was.turns}, in, out); ok {
				if now := now.(state); !now.live {
					was.turns = now.turns
					return append(next, was)
				}
				next = append(next, now)
			}
		}
		return next
	},
	Equal:             model.Equal,
	DescribeOperation: model.DescribeOperation,
}).ToModel()

// lapses reports whether records expire in h while clients look.
func lapses(h []porcupine.Operation) bool {
	return slices.ContainsFunc(h, func(o porcupine.Operation) bool { return o.Input.(input).until > 0 })
}

func step(s state, in input, out output) (bool, state) {
	is := func(want record.Status) bool { return out.unknown || out.status == want }
	put := func(v string, until time.Duration) state {
		if in.expired {
			return state{}
		}
		return state{live: true, value: v, until: until}
	}
	switch in.kind {
	case record.Get:
		if !s.live {
			return out.status == record.NotFound, s
		}
		if out.status != record.Found || out.value != s.value || s.token != 0 && s.token != out.token {
			return false, s
		}
		s.token = out.token
		return true, s
	case record.Touch, record.GetAndTouch:
		return touch(s, in, out)
	case record.Set:
		return is(record.Stored), put(in.arg, in.until)
	case record.Add:
		if s.live {
			return is(record.NotStored), s
		}
		return is(record.Stored), put(in.arg, in.until)
	case record.Replace, record.AppendTo, record.Prepend:
		if !s.live {
			return is(record.NotStored), s
		}
		switch in.kind {
		case record.AppendTo:
			return is(record.Stored), put(s.value+in.arg, s.until)
		case record.Prepend:
			return is(record.Stored), put(in.arg+s.value, s.until)
		}
		return is(record.Stored), put(in.arg, in.until)
	case record.CompareAndSwap:
		switch {
		case !s.live:
			return is(record.NotFound), s
		case s.token != in.token: // a token never seen belongs to a later write than in.token's
			return is(record.Exists), s
		}
		return is(record.Stored), put(in.arg, in.until)
	case record.Incr, record.Decr:
		return count(s, in, out)
	case record.Delete:
		if !s.live {
			return is(record.NotFound), s
		}
		return is(record.Deleted), state{}
	case record.Restore, record.Bury:
		return restore(s, in, out, put)
	}
	return false, s
}

func touch(s state, in input, out output) (bool, state) {
	if !s.live {
		return out.unknown || out.status == record.NotFound, s
	}
	ok := out.unknown || out.status == record.Touched
	if in.kind == record.GetAndTouch && !out.unknown {
		ok = out.status == record.Found && out.value == s.value && (s.token == 0 || s.token == out.token)
		s.token = out.token
	}
	s.until = in.until
	if in.expired {
		s = state{}
	}
	return ok, s
}

const (
	// oldest and newest are versions of snapshots before and after everything.
	oldest, newest = 1, math.MaxUint64
)

// restore is a record of a snapshot brought back. That it is refused is no fault: what is there may be newer. What must not be: that it
// is taken over what came of it, or over anything if it is the oldest.
func restore(s state, in input, out output, put func(string, time.Duration) state) (bool, state) {
	if !out.unknown && out.status == record.NotStored {
		return true, s
	}
	restored := state{}
	if in.kind == record.Restore {
		restored = put(in.arg, 0)
	}
	allowed := in.delta == newest || in.delta == oldest && in.kind == record.Restore && !s.live
	switch {
	case out.unknown && !allowed:
		return true, s
	case out.unknown:
		return true, restored
	}
	return allowed && out.status == record.Stored, restored
}

func count(s state, in input, out output) (bool, state) {
	if !s.live {
		return out.unknown || out.status == record.NotFound, s
	}
	n, err := strconv.ParseUint(string(bytes.TrimSpace([]byte(s.value))), 10, 64)
	if err != nil {
		return out.unknown || out.status == record.NotNumeric, s
	}
	if in.kind == record.Incr {
		n += in.delta
	} else {
		n -= min(n, in.delta)
	}
	v := strconv.FormatUint(n, 10)
	for len(v) < len(s.value) {
		v += " "
	}
	return out.unknown || out.status == record.Counted && out.number == n, state{live: true, value: v, until: s.until}
}

// judge says whether the history is linearizable; Unknown if that cannot be told within maxSteps.
//
// The cost grows with the number of unknown operations, each of which may take effect anywhere from its
// call on. So those whose value nobody ever saw are left out at first: they can all be placed at the
// end, which makes the whole history legal if the rest is. Only if the rest is not, all of it is judged.
func judge(h []porcupine.Operation) porcupine.CheckResult {
	seen, model := observe(h), model
	if seen.lapsing {
		model = lapsing
	}
	if slices.ContainsFunc(h, func(o porcupine.Operation) bool { return o.Input.(input).ordered }) {
		model = acrossKeys
	}
	var rest []porcupine.Operation
	for _, o := range h {
		if in := o.Input.(input); !o.Output.(output).unknown || seen.has(in) {
			rest = append(rest, o)
		}
	}
	if checkHistory(model, rest) == porcupine.Ok {
		return porcupine.Ok
	}
	return checkHistory(model, h)
}

// observed is what clients saw of values.
type observed struct {
	text    string
	numbers map[string][]uint64 // by key
	lapsing bool
}

func observe(h []porcupine.Operation) observed {
	seen := observed{numbers: map[string][]uint64{}}
	seen.lapsing = lapses(h)
	var text strings.Builder
	for _, o := range h {
		in, out := o.Input.(input), o.Output.(output)
		text.WriteString(out.value)
		n, err := strconv.ParseUint(strings.TrimSpace(out.value), 10, 64)
		if out.status == record.Counted {
			n, err = out.number, nil
		}
		if err == nil {
			seen.numbers[in.key] = append(seen.numbers[in.key], n)
		}
	}
	seen.text = text.String()
	return seen
}

// reach is further than a history's increments and decrements can carry a counter; the workload's
// counters begin 1000 apart.
const reach = 400

// has reports whether a trace of in may have been seen. Of a delete and of a step of a counter
// nobody can tell.
func (s observed) has(in input) bool {
	switch {
	case in.kind == record.Touch || in.kind == record.GetAndTouch:
		return in.expired || s.lapsing
	case in.kind == record.Delete || in.kind == record.Incr || in.kind == record.Decr:
		return true
	case in.delta == 0:
		return strings.Contains(s.text, in.arg)
	}
	from, _ := strconv.ParseUint(in.arg, 10, 64)
	return slices.ContainsFunc(s.numbers[in.key], func(n uint64) bool { return n+reach > from && n < from+reach })
}
