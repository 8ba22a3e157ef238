// Package simtest runs the simulators' tests so that a seed is a repeatable run. That needs the runtime which
// .dev/simtest builds; under a plain go test they run too, but do not replay.
package simtest

import (
	"fmt"
	"os"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
)

// replayNextBubble is set by the overlay, if it fits the Go release.
var replayNextBubble func(seed uint64, note string)

// Replays reports whether a seed is a repeatable run in this build.
func Replays() bool { return replayNextBubble != nil }

// oneBubble keeps runs apart, because they would meet in the locks and pools of the process.
var oneBubble sync.Mutex

// Run is synctest.Test for simulations. The seed decides the order of goroutines, and all that is drawn from math/rand
// and crypto/rand. A violated invariant fails the test, and a test that fails logs the command that replays it.
func Run(t *testing.T, seed uint64, f func(*testing.T)) {
	t.Helper()
	logCommandOnFailure(t)
	oneBubble.Lock()
	defer oneBubble.Unlock()
	if Replays() {
		runtime.GOMAXPROCS(1) // some components size themselves by it
		replayNextBubble(seed, replayNote(t))
	}
	if recorder.Load() == nil {
		stop := RecordViolations()
		defer func() {
			if err := stop(); err != nil {
				t.Errorf("seed %d: %v", seed, err)
			}
		}()
	}
	synctest.Test(t, f)
}

// Mine reports whether item i of a list belongs to this process. SHARDS=n .dev/simtest starts n processes.
func Mine[I int | uint64](i I) bool {
	shard := os.Getenv("SHARD")
	if shard == "" {
		return true
	}
	var index, count I
	if _, err := fmt.Sscanf(shard, "%d/%d", &index, &count); err != nil || index >= count {
		panic(fmt.Sprintf("SHARD=%q: use the form 0/2", shard))
	}
	return i%count == index
}
