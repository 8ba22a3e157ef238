package replica

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
)

// keysOfLeaf returns n keys of a leaf.
func keysOfLeaf(leaf, n int) (keys []string) {
	for i := 0; len(keys) < n; i++ {
		if key := fmt.Sprint("key", i); message.Leaf(ring.Hash([]byte(key))) == leaf {
			keys = append(keys, key)
		}
	}
	return keys
}

func indexedRig(t *testing.T, bytes int) *rig {
	r := newRig(t, newDisk())
	r.history.init(4, bytes)
	r.sumsOfNothing(0)
	return r
}

func (r *rig) since(leaf int, sum uint64) ([]message.Change, bool) {
	items := message.AppendQuestion(nil, message.Question{Leaf: leaf, Sums: []uint64{sum}})
	a := r.ask(message.Request{Kind: message.History, Items: items})
	changes, known, rest, ok := message.NextChanges(a.Reply.Items)
	if a.Reply.Status != message.OK || !ok || len(rest) > 0 {
		r.t.Fatalf("%s, %d bytes", a.Reply.Status, len(a.Reply.Items))
	}
	return changes, known
}

// While its memory is overwritten many times, the index either restores an earlier state exactly or does not answer.
func TestHistoryUndoesWritesAndPurges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const leaf = 7
		r, random, keys := indexedRig(t, 1), rand.New(rand.NewPCG(1, 2)), keysOfLeaf(leaf, 6)
		states := []map[string]uint64{{}} // terms by key
		for i := 1; i <= 200; i++ {
			time.Sleep(5 * time.Second)
			key, state := keys[random.IntN(len(keys))], maps.Clone(states[len(states)-1])
			r.die(key, ballot(2*i))
			state[key] = message.Term(ring.Hash([]byte(key)), ballot(2*i))
			if random.IntN(4) == 0 {
				r.purging(true, ballot(2*i+1), dead(key, ballot(2*i)))
				r.purging(false, ballot(2*i+1), dead(key, ballot(2*i)))
				delete(state, key)
				if sums := r.EarlierSums(0, leaf); len(sums) != 1 {
					t.Fatalf("%d sums reach back beyond a purge", len(sums))
				}
			}
			states = append(states, state)
			for age := range min(len(states), 25) {
				earlier, undone, sum := states[len(states)-1-age], maps.Clone(state), uint64(0)
				for _, term := range earlier {
					sum += term
				}
				changes, known := r.since(leaf, sum)
				for _, c := range changes {
					if undone[string(c.Key)] = c.Term; c.Term == 0 {
						delete(undone, string(c.Key))
					}
				}
				if known && !maps.Equal(undone, earlier) || !known && age <= 5 || len(changes) > age {
					t.Fatalf("step %d, %d back: known %t, changes %v", i, age, known, changes)
				}
			}
		}
		if _, known := r.since(leaf, 0); known || len(r.history.logs[leaf].buf) != minLog {
			t.Errorf("the index holds everything, in %d bytes", len(r.history.logs[leaf].buf))
		}
	})
}

func TestHotLeafDoesNotFloodTheHistory(t *testing.T) {
	r, key := indexedRig(t, 1<<20), keysOfLeaf(3, 1)[0]
	for i := 1; i <= 1000; i++ {
		r.putAt(key, ballot(i))
	}
	log := &r.history.logs[3]
	if used := log.end - uint64(len(log.buf)); used > 2*leafBurst*uint64(entryHead+len(key)) { // a window may end
		t.Errorf("1,000 writes took %d bytes", used)
	}
	if _, known := r.since(3, 0); known {
		t.Error("an answer despite writes that were not logged")
	}
}

func TestFetch(t *testing.T) {
	r := indexedRig(t, 1)
	keys := slices.DeleteFunc(keysOfLeaf(1, 30), func(key string) bool {
		return ring.PartitionOf(ring.Hash([]byte(key)), 4) != 0
	})
	r.putAt(keys[1], ballot(1))
	items, _ := message.AppendKey(nil, []byte(keys[0]))
	items, _ = message.AppendKey(items, []byte(keys[1]))
	a := r.ask(message.Request{Kind: message.Fetch, Items: items})
	absent, rest, ok := message.NextFetched(a.Reply.Items, []byte(keys[0]))
	found, rest, alsoOK := message.NextFetched(rest, []byte(keys[1]))
	if !ok || !alsoOK || absent != nil || found == nil || len(rest) > 0 {
		t.Errorf("%s: %q, %q", a.Reply.Status, absent, found)
	}
	for _, kind := range []message.Kind{message.Fetch, message.History} {
		if a := r.ask(message.Request{Kind: kind, Items: []byte{9, 200}}); a.Reply.Status != message.Invalid {
			t.Errorf("malformed %s: %s", kind, a.Reply.Status)
		}
	}
}
