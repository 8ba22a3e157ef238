//go:build linux

package judge

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"kai/node/internal/test/rig"
)

// History is what clients asked and heard. Its methods may be called from many goroutines.
type History struct {
	Base time.Time

	mu      sync.Mutex
	ops     []porcupine.Operation
	Fates   [rig.Senseless + 1]int
	clients int
	Broken  []string // why commands got no reply: the connection broke, or patience ended
	bugs    []string // senseless replies
	faults  []fault
}

// fault is something the nemesis did, for people who read a failure.
type fault struct {
	from, to time.Duration
	what     string
}

// NewHistory returns an empty history whose time begins now.
func NewHistory() *History { return &History{Base: time.Now()} }

// Now is the time of the history, in nanoseconds.
func (h *History) Now() int64 { return int64(time.Since(h.Base)) }

// Identity numbers a client. A client that does not know what became of its command goes on as
// another, because a client of a history does one thing after the other.
func (h *History) Identity() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.clients++
	return h.clients - 1
}

// Count is how many replies of that fate there are by now.
func (h *History) Count(f rig.Fate) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.Fates[f]
}

// Add records an operation that was called at call and has just returned.
func (h *History) Add(client int, q rig.Command, r rig.Reply, call int64) {
	op := porcupine.Operation{ClientId: client, Input: q, Output: r, Call: call, Return: h.Now()}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.Fates[r.Fate]++
	if r.Fate == rig.Unknown && !strings.HasPrefix(r.Why, "SERVER_ERROR") {
		h.Broken = append(h.Broken, r.Why)
	}
	switch {
	case r.Fate == rig.Senseless:
		h.bugs = append(h.bugs, fmt.Sprintf("%q was answered %q", strings.TrimSpace(q.Wire()), r.Why))
	case r.Fate == rig.NotApplied: // it never was
	case r.Fate == rig.Unknown && (q.Verb == "get" || q.Verb == "gets"): // it changed nothing and saw nothing
	default:
		h.ops = append(h.ops, op)
	}
}

// Fault records what the nemesis did from then till now.
func (h *History) Fault(from int64, format string, args ...any) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.faults = append(h.faults, fault{time.Duration(from), time.Duration(h.Now()), fmt.Sprintf(format, args...)})
}

// ByKey splits the operations; those of unknown fate return at the end of time.
func (h *History) ByKey() map[string][]porcupine.Operation {
	end := h.Now() + 1
	keys := map[string][]porcupine.Operation{}
	for _, op := range h.ops {
		if op.Output.(rig.Reply).Fate == rig.Unknown {
			op.Return = end
		}
		k := op.Input.(rig.Command).Key
		keys[k] = append(keys[k], op)
	}
	return keys
}

// checkLimit bounds the search for an order of one key's operations.
const checkLimit = 2 * time.Minute

// illegal returns why the history is not one of memcache servers, or "". ops holds the operations
// of the first key found guilty.
func (h *History) illegal() (why string, ops []porcupine.Operation) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.bugs) > 0 {
		return fmt.Sprintf("%d senseless replies, such as: %s", len(h.bugs), h.bugs[0]), nil
	}
	keys := h.ByKey()
	names := make([]string, 0, len(keys))
	for k := range keys {
		names = append(names, k)
	}
	slices.Sort(names)
	for _, k := range names {
		if why := TokensClash(keys[k]); why != "" {
			return fmt.Sprintf("key %s: %s", k, why), keys[k]
		}
		switch Order(keys[k], checkLimit) {
		case porcupine.Illegal:
			return fmt.Sprintf("key %s: its %d operations fit no order", k, len(keys[k])), keys[k]
		case porcupine.Unknown:
			return fmt.Sprintf("key %s: no order of its %d operations was found within %v", k, len(keys[k]), checkLimit), keys[k]
		}
	}
	return "", nil
}

// Order looks for one in which the operations may have taken effect. Those of unknown fate may all have come last, or never: most histories fit without them, and
// that is found at once, while forty of them have more orders than anybody can try.
func Order(ops []porcupine.Operation, limit time.Duration) porcupine.CheckResult {
	known := slices.DeleteFunc(slices.Clone(ops), func(op porcupine.Operation) bool { return op.Output.(rig.Reply).Fate == rig.Unknown })
	if porcupine.CheckOperationsTimeout(Memcache(), known, limit) == porcupine.Ok {
		return porcupine.Ok
	}
	return porcupine.CheckOperationsTimeout(Memcache(), ops, limit)
}

// TokensClash finds a cas token that named two different values of one key. The model cannot: it
// forgets the tokens of former values.
func TokensClash(ops []porcupine.Operation) string {
	seen := map[uint64]string{}
	for _, op := range ops {
		q, r := op.Input.(rig.Command), op.Output.(rig.Reply)
		if q.Verb != "gets" || r.Word != "VALUE" {
			continue
		}
		if v, ok := seen[r.Token]; ok && v != r.Value {
			return fmt.Sprintf("cas token %d named both %q and %q", r.Token, v, r.Value)
		}
		seen[r.Token] = r.Value
	}
	return ""
}

// Verify fails the test when the history is illegal, and leaves a picture of it.
func (h *History) Verify(t *testing.T) {
	t.Helper()
	begun := time.Now()
	why, ops := h.illegal()
	t.Logf("%d operations definite, %d not applied, %d unknown, %d faults; checked in %.1f s",
		h.Fates[rig.Definite], h.Fates[rig.NotApplied], h.Fates[rig.Unknown], len(h.faults), time.Since(begun).Seconds())
	if why == "" {
		return
	}
	t.Error("NOT LINEARIZABLE:", why)
	for _, f := range h.faults {
		t.Logf("%8.3f s – %8.3f s  %s", f.from.Seconds(), f.to.Seconds(), f.what)
	}
	if ops != nil {
		t.Log("picture:", h.picture(ops))
	}
}

// picture draws one key's operations, and the faults, into a file that outlives the test.
func (h *History) picture(ops []porcupine.Operation) string {
	_, info := porcupine.CheckOperationsVerbose(Memcache(), ops, 20*time.Second)
	var notes []porcupine.Annotation
	for _, f := range h.faults {
		notes = append(notes, porcupine.Annotation{Tag: "fault", Start: int64(f.from), End: int64(f.to), Description: f.what})
	}
	info.AddAnnotations(notes)
	path := filepath.Join(os.TempDir(), fmt.Sprintf("kai-e2e-history-%d.html", time.Now().UnixNano()))
	if err := porcupine.VisualizePath(Memcache(), info, path); err != nil {
		return err.Error()
	}
	return path
}
