package history

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sort"
	"time"

	"github.com/anishathalye/porcupine"
)

const (
	// flushReach is how long after its due time a flush may still remove new writes.
	flushReach = time.Minute
	// rounding covers times that the protocol states in whole seconds.
	rounding = 2 * time.Second
)

// value is a write, with the times between which it disappears by itself.
type value struct {
	Op
	// An expired value may reappear through a node whose clock is behind. A flushed one never does.
	mayExpire, expiredBy, mayBeFlushed, flushedBy time.Duration
	// wrongClocks are the periods in which it may reappear after its expiry.
	wrongClocks []ClockStep
}

// mayBeFound reports whether a command may find the value, unless another has replaced it.
func (v *value) mayBeFound(op Op) bool {
	overlaps := func(s ClockStep) bool { return op.Return >= s.From && op.Call < s.Until }
	return op.Call < v.flushedBy && (op.Call < v.expiredBy || slices.ContainsFunc(v.wrongClocks, overlaps))
}

func (v *value) mayBeGone(at time.Duration) bool { return at >= min(v.mayExpire, v.mayBeFlushed) }

// survivors are the states that a key may have after a recovery.
type survivors struct {
	values []*value
	absent bool
}

// step is an Op as the model sees it.
type step struct {
	Op
	value     *value // the one that was set or read
	survivors *survivors
}

// state is one key.
type state struct {
	value *value
	// open is not nil while no read has shown what a recovery has left.
	open *survivors
	// Commands of unknown outcome that no read has identified take effect only where the history needs them. These
	// count the unused deletes and sets. Trying each at every position instead would take exponential time.
	deletes, sets int
}

var model = porcupine.Model{
	Init: func() any { return state{} },
	Step: func(s, in, _ any) (bool, any) { return s.(state).apply(in.(step)) },
}

func (s state) apply(op step) (bool, state) {
	with := func(v *value) state { return state{value: v, deletes: s.deletes, sets: s.sets} }
	var possible survivors
	if s.open != nil {
		possible = *s.open
	} else if possible.absent = s.value == nil; !possible.absent {
		possible.values = []*value{s.value}
	}
	some := func(is func(*value) bool) bool { return slices.ContainsFunc(possible.values, is) }
	switch {
	case op.Kind == rollback:
		s.open = op.survivors
	case op.Return == Never && op.Kind == Deleted:
		s.deletes++
	case op.Return == Never:
		if s.sets++; op.value.mayBeGone(Never - 1) {
			s.deletes++ // it may replace a value and then disappear
		}
	case op.Kind == Set:
		s = with(op.value)
	case op.Kind == flushed:
		s = with(nil)
	case op.Kind == Hit:
		return some(func(v *value) bool { return v == op.value && v.mayBeFound(op.Op) }), with(op.value)
	case op.Kind == Deleted:
		if !some(func(v *value) bool { return v.mayBeFound(op.Op) }) {
			s.sets--
		}
		s = with(nil)
	case some(func(v *value) bool { return op.Return >= v.mayExpire }):
	case possible.absent || some(func(v *value) bool { return v.mayBeGone(op.Return) }):
		s = with(nil)
	default:
		s.deletes--
		s = with(nil)
	}
	return s.deletes >= 0 && s.sets >= 0, s
}

// Check returns an error that shows the first command that no correct cluster could have answered so.
func (h *History) Check() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(h.keys)) {
		ops := h.keys[key]
		if h.legal(key, ops) {
			continue
		}
		slices.SortStableFunc(ops, func(a, b Op) int { return cmp.Compare(a.Call, b.Call) })
		last := sort.Search(len(ops), func(i int) bool { return !h.legal(key, until(ops, ops[i].Call)) })
		return fmt.Errorf("the history of %s is not linearizable:%s", key, h.describe(ops[:min(last+1, len(ops))]))
	}
	return nil
}

// until drops the reads that began after t.
func until(ops []Op, t time.Duration) []Op {
	return slices.DeleteFunc(slices.Clone(ops), func(op Op) bool { return op.Call > t && op.reads() })
}

func (h *History) legal(key string, ops []Op) bool {
	ops = slices.Clone(ops)
	for _, f := range h.flushes {
		if f.Delay == 0 && f.Return != Never {
			ops = append(ops, Op{Kind: flushed, Call: f.Call, Return: f.Return})
		}
	}
	values, firstRead := map[string]*value{}, map[string]time.Duration{}
	for _, op := range ops {
		if first, read := firstRead[op.Value]; op.Kind == Hit && (!read || op.Return < first) {
			firstRead[op.Value] = op.Return
		}
	}
	var steps []step
	for _, op := range ops {
		if op.Kind == Set {
			values[op.Value] = h.newValue(op)
			if first, read := firstRead[op.Value]; read && op.Return == Never {
				op.Return = max(op.Call, first) // it has taken effect by then
			}
		}
		steps = append(steps, step{Op: op})
	}
	for _, r := range h.recoveries {
		if r.Spares != nil && r.Spares(key) {
			continue
		}
		steps = append(steps, step{Op{Kind: rollback, Call: r.At, Return: r.At}, nil, h.survivorsOf(r, ops, values)})
	}
	operations := make([]porcupine.Operation, len(steps))
	for i, s := range steps {
		s.value = values[s.Value]
		operations[i] = porcupine.Operation{Input: s, Call: int64(s.Call), Return: int64(s.Return)}
		if s.Return == Never {
			operations[i].Return = int64(s.Call)
		}
	}
	return porcupine.CheckOperations(model, operations)
}

func (h *History) newValue(set Op) *value {
	v := &value{Op: set, mayExpire: Never, expiredBy: Never, mayBeFlushed: Never, flushedBy: Never}
	slack := h.Skew + rounding
	if set.TTL > 0 {
		v.mayExpire, v.expiredBy = set.Call+set.TTL-slack, min(Never, set.Return+set.TTL+slack)
		for _, s := range h.steps {
			if set.Call > s.Until {
				continue
			}
			v.mayExpire = min(v.mayExpire, max(s.From, set.Call))
			v.wrongClocks = append(v.wrongClocks, s)
			if set.Return >= s.From {
				v.expiredBy = Never
			}
		}
	}
	for _, f := range h.flushes {
		earliest := f.Call
		if f.Delay > 0 {
			earliest += f.Delay - slack
		} else if f.Return != Never {
			continue
		}
		if set.Call < f.Call+f.Delay+flushReach {
			v.mayBeFlushed = min(v.mayBeFlushed, earliest)
		}
		if due := f.Return + f.Delay + slack; f.Return != Never && set.Return < earliest && !h.undone(f.Call, due) {
			v.flushedBy = min(v.flushedBy, due)
		}
	}
	return v
}

// undone reports whether a recovery may have lost something that happened between two times.
func (h *History) undone(call, done time.Duration) bool {
	return slices.ContainsFunc(h.recoveries, func(r Recovery) bool { return call < r.At && done >= r.Point })
}

// survivorsOf returns the results of the writes that no write before the recovery point had certainly replaced.
func (h *History) survivorsOf(r Recovery, ops []Op, values map[string]*value) *survivors {
	writes := slices.DeleteFunc(slices.Clone(ops), func(op Op) bool {
		return op.reads() || op.Call > r.At
	})
	latest := time.Duration(-1) // the start of the last write that must survive
	for _, w := range writes {
		if !h.undone(w.Call, w.Return) {
			latest = max(latest, w.Call)
		}
	}
	s := &survivors{absent: latest < 0}
	for _, w := range writes {
		if w.Return >= latest && w.Kind == Set {
			s.values = append(s.values, values[w.Value])
		} else if w.Return >= latest {
			s.absent = true
		}
	}
	return s
}
