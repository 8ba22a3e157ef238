package readguard

import (
	"encoding/json"
	"testing"
	"time"

	"kai/node/internal/cluster/query"
)

const (
	start = time.Hour
	user  = 1 << 31
)

func isFailed(f *failures, key uint64, now time.Duration) bool {
	_, failed := f.last(user, key, now, now)
	return failed
}

// copyOf sends a log to a node whose clock shows another time.
func copyOf(t *testing.T, f *failures, now, theirs time.Duration) *failures {
	t.Helper()
	other := new(failures)
	for p := (page{More: true}); p.More; {
		p = f.page(p.Next, false, now)
		if encoded, err := json.Marshal(p); err != nil || len(encoded) > query.MaxQuestion {
			t.Fatalf("a page has %d bytes (%v)", len(encoded), err)
		}
		other.merge(p, theirs)
	}
	return other
}

func TestOnlyFailedKeysAreProtectedAndOnlyForTheWindow(t *testing.T) {
	var f failures
	for key := range uint64(5000) {
		f.add(failure{key: key, user: user, at: start, own: true})
	}
	const theirs = 5 * time.Hour
	other := copyOf(t, &f, start+10*time.Second, theirs+10*time.Second)
	for log, began := range map[*failures]time.Duration{&f: start, other: theirs} {
		for key := range uint64(10000) {
			if got := isFailed(log, key, began+Window-1); got != (key < 5000) || isFailed(log, key, began+Window) {
				t.Fatalf("key %d is protected for the wrong time", key)
			}
		}
		if log.expire(began + Window + logEvery); log.log != nil || log.index != nil {
			t.Error("the memory is kept")
		}
	}
}

func TestHotKeyDoesNotFillTheLog(t *testing.T) {
	var f failures
	now := start
	for ; now < start+time.Minute; now += time.Millisecond {
		f.add(failure{key: 1, at: now, own: true})
		f.expire(now)
	}
	if limit := int(Window/logEvery) + 2; len(f.log) > limit {
		t.Errorf("the log has %d entries, want at most %d", len(f.log), limit)
	}
	end := now + Window - 2*time.Millisecond
	if f.expire(end); !isFailed(&f, 1, end) {
		t.Error("the last failure protects for less than the window")
	}
}

func TestOverflowProtectsEveryKeyFromOneUser(t *testing.T) {
	const neighbor, theirKey, stranger = user + 1, 1 << 59, 1 << 60
	var f failures
	for key := range uint64(maxFailures / 2) {
		f.add(failure{key: key, user: user, at: start, own: true})
	}
	if isFailed(&f, stranger, start) {
		t.Fatal("a log that has dropped nothing protects another key")
	}
	for key := range uint64(4 * maxFailures) {
		f.add(failure{key: maxFailures + key, user: user, at: start, own: true})
	}
	f.add(failure{key: theirKey, user: neighbor, at: start, own: true})
	if len(f.log) > maxFailures || len(f.index) > maxFailures {
		t.Errorf("the log has %d entries and the index %d", len(f.log), len(f.index))
	}
	for _, log := range []*failures{&f, copyOf(t, &f, start, start)} {
		if !isFailed(log, stranger, start+Window-1) || isFailed(log, stranger, start+Window) {
			t.Error("the dropped keys are protected for the wrong time")
		}
		_, own := log.last(neighbor, theirKey, start, start)
		if _, other := log.last(neighbor, stranger, start, start); !own || other {
			t.Errorf("for another user, its failed key is protected: %v; any key is: %v", own, other)
		}
	}
}

func TestDroppedReadConcernsOnlyLaterConnections(t *testing.T) {
	const key, now = 7, start + 20*time.Second
	var f failures
	f.add(failure{key: droppedKey(key), user: user, at: start, own: true})
	f.add(failure{key: droppedKey(key), user: user, at: start + 10*time.Second, own: true})
	for _, log := range []*failures{&f, copyOf(t, &f, now, now)} {
		for opened, want := range map[time.Duration]bool{start - 2*transit: false, start - transit: true, now: true} {
			if _, got := log.last(user, key, opened, now); got != want {
				t.Errorf("a connection from %v after the first failure: protected is %t", opened-start, got)
			}
		}
	}
}
