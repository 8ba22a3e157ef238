package simtest

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"kai/node/internal/base/invariant"
)

// maxViolations bounds a report: one fault often violates an invariant many times.
const maxViolations = 10

type violations struct {
	mu       sync.Mutex
	messages []string
}

var recorder atomic.Pointer[violations]

func init() {
	unrecorded := invariant.Violated
	invariant.Violated = func(message string) {
		v := recorder.Load()
		if v == nil {
			unrecorded(message)
			return
		}
		v.mu.Lock()
		defer v.mu.Unlock()
		if len(v.messages) < maxViolations && !slices.Contains(v.messages, message) {
			v.messages = append(v.messages, message)
		}
	}
}

// RecordViolations collects violated invariants until stop is called, which returns them. Meanwhile they fail no test.
func RecordViolations() (stop func() error) {
	v := &violations{}
	outer := recorder.Swap(v)
	return func() error {
		recorder.Store(outer)
		v.mu.Lock()
		defer v.mu.Unlock()
		if len(v.messages) == 0 {
			return nil
		}
		return errors.New(strings.Join(v.messages, "\n"))
	}
}
