package load

import (
	"context"
	"strings"
	"testing"
	"time"
)

// An unattended recovery ends the node's vote, and waits for an upload that follows the load.
func TestWaitForARepairEndsWithTheVote(t *testing.T) {
	n := newLazyNode(t, 10)
	for _, key := range n.objects.Keys("packs/") {
		check(t, n.bucket.Delete(t.Context(), key))
	}
	n.Resumed = nil
	n.Progress = func(state string) {
		if strings.HasPrefix(state, "cannot load 4 partitions") {
			n.replica.SetVoting(false)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	check(t, Load(ctx, n.Options))
	if loaded, err := Loaded(n.store, n.Founding, n.Self); loaded || err != nil {
		t.Errorf("the node counts as loaded: %t, %v", loaded, err)
	}
}
