// Package history records what a fleet's clients were told, and checks it against docs/consistency.md.
//
// Every stored value is unique, so a read names its write. Expiry and flushes that clients did not see complete become
// properties of a value: from when it may be gone, and by when it must be.
package history

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"
)

// Never is a time after all others. Times count from the start of the history.
const Never = time.Duration(math.MaxInt64 / 2)

// Kind is a command and its reply.
type Kind uint8

// A get that hits has the value. A delete of an absent key is a Miss.
const (
	Set Kind = iota
	Hit
	Miss
	Deleted
	flushed  // a flush that was acknowledged
	rollback // a recovery
)

// Op is one command on one key.
type Op struct {
	Kind       Kind
	Key, Value string
	TTL        time.Duration
	// Return is Never if the outcome is unknown.
	Call, Return time.Duration
	// Via names the node, for reports.
	Via string
}

// Flush is one flush_all.
type Flush struct {
	Delay time.Duration
	// Return is Never if the outcome is unknown.
	Call, Return time.Duration
}

// Recovery is a recovery from the loss of a quorum.
type Recovery struct {
	// Point is the recovery point. Writes that were acknowledged before it must survive.
	Point time.Duration
	// At is when it had ended. Clients send nothing during a recovery.
	At time.Duration
	// Spares selects the keys that must lose nothing. It may be nil.
	Spares func(key string) bool
}

// ClockStep is a period in which most clocks were wrong, so that no node could tell what had expired.
type ClockStep struct{ From, Until time.Duration }

// History is safe for concurrent use.
type History struct {
	// Skew bounds the difference between any two clocks.
	Skew time.Duration

	mu         sync.Mutex
	keys       map[string][]Op
	flushes    []Flush
	recoveries []Recovery
	steps      []ClockStep
}

// Add records a command that took effect or may have.
func (h *History) Add(op Op) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.keys == nil {
		h.keys = map[string][]Op{}
	}
	h.keys[op.Key] = append(h.keys[op.Key], op)
}

// AddFlush records a flush.
func (h *History) AddFlush(f Flush) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.flushes = append(h.flushes, f)
}

// AddRecovery records a recovery.
func (h *History) AddRecovery(r Recovery) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.recoveries = append(h.recoveries, r)
}

// AddClockStep records a period of wrong clocks.
func (h *History) AddClockStep(s ClockStep) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.steps = append(h.steps, s)
}

func (op Op) reads() bool { return op.Kind == Hit || op.Kind == Miss }

func (op Op) String() string {
	names := [...]string{"set", "hit", "miss", "deleted", "flush", "recovery"}
	text := fmt.Sprintf("%s .. %s %s %s %s", moment(op.Call), moment(op.Return), op.Via, names[op.Kind], op.Value)
	if op.TTL > 0 {
		text += " ttl " + op.TTL.String()
	}
	return text
}

func moment(t time.Duration) string {
	if t >= Never {
		return "unknown"
	}
	return fmt.Sprintf("%.3f", t.Seconds())
}

// describe lists the commands on a key that end with the one at fault, without repetitions of a read.
func (h *History) describe(ops []Op) string {
	var lines []string
	for i, op := range ops {
		same := func(j int) bool {
			return j >= 0 && j < len(ops) && ops[j].Kind == op.Kind && ops[j].Value == op.Value
		}
		if !op.reads() || !same(i-1) || !same(i+1) {
			lines = append(lines, op.String())
		}
	}
	lines = slices.Clone(lines[max(0, len(lines)-14):])
	for _, f := range h.flushes {
		lines = append(lines, fmt.Sprintf("%s .. %s flush_all %s", moment(f.Call), moment(f.Return), f.Delay))
	}
	for _, r := range h.recoveries {
		lines = append(lines, fmt.Sprintf("recovery at %s to %s", moment(r.At), moment(r.Point)))
	}
	return "\n\t" + strings.Join(lines, "\n\t")
}
