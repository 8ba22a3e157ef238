package placement

import (
	"testing"

	"kai/node/internal/base/ring"
	"kai/node/record"
)

func TestDecisionKey(t *testing.T) {
	seen := map[string]bool{}
	for _, partitions := range []int{1, 64, 1024} {
		for _, p := range []ring.Partition{0, ring.Partition(partitions - 1)} {
			for epoch := uint32(2); epoch < 50; epoch++ {
				key := DecisionKey(p, epoch, partitions)
				if got := ring.PartitionOf(ring.Hash(key), partitions); got != p {
					t.Fatalf("the key of partition %d is in partition %d", p, got)
				}
				if !record.Internal(key) || len(key) > record.MaxInternalKey || string(key) != string(DecisionKey(p, epoch, partitions)) {
					t.Fatalf("%q", key)
				}
				seen[string(key)] = true
			}
		}
	}
	// With one partition, p is 0 both times; of 1,024 and 64 the first is the same number.
	if len(seen) < 3*48 {
		t.Errorf("%d different keys", len(seen))
	}
}

func TestNeedsPull(t *testing.T) {
	q := ring.Quorum{N: 3, R: 2, W: 2}
	for _, c := range []struct {
		name          string
		members, next []ring.NodeID
		id            ring.NodeID
		q             ring.Quorum
		want          bool
	}{
		{"a new member", []ring.NodeID{"a", "b", "c"}, []ring.NodeID{"a", "b", "d"}, "d", q, true},
		{"one that stays", []ring.NodeID{"a", "b", "c"}, []ring.NodeID{"a", "b", "d"}, "a", q, false},
		{"one that grows to three", []ring.NodeID{"a"}, []ring.NodeID{"a", "b", "c"}, "a", q, false},
		{"three that shrink to one: it may have missed what the others have", []ring.NodeID{"a", "b", "c"}, []ring.NodeID{"a"}, "a", q, true},
		{"three that shrink to two: each has to have all before one of them leaves, too", []ring.NodeID{"a", "b", "c"}, []ring.NodeID{"a", "b"}, "a", q, true},
		{"two that shrink to one: after a recovery one may lack something", []ring.NodeID{"a", "b"}, []ring.NodeID{"a"}, "a", q, true},
		{"R 1, W 3: nobody missed anything", []ring.NodeID{"a", "b", "c"}, []ring.NodeID{"a", "b", "d"}, "a", ring.Quorum{N: 3, R: 1, W: 3}, false},
		{"R 1, W 4, asked by majorities as long as there are three: one may have missed something", []ring.NodeID{"a", "b", "c"}, []ring.NodeID{"a", "b", "c", "d"}, "a", ring.Quorum{N: 4, R: 1, W: 4}, true},
		{"five", []ring.NodeID{"a", "b", "c", "d", "e"}, []ring.NodeID{"a", "b", "c", "d", "f"}, "a", ring.Quorum{N: 5, R: 3, W: 3}, false},
	} {
		if got := needsPull(ring.Configuration{Epoch: 2, Members: c.members, Next: c.next}, c.id, c.q); got != c.want {
			t.Errorf("%s: %v", c.name, got)
		}
	}
}

// Nodes of all releases must decide under the same key.
func TestDecisionKeyIsStable(t *testing.T) {
	const want = "configuration of partition 17, epoch 42...."
	if key := DecisionKey(17, 42, 64); string(key[:len(want)]) != want || len(key) != record.MaxInternalKey {
		t.Errorf("got %q", key)
	}
}
