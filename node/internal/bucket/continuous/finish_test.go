package continuous

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"kai/backup"
	"kai/node/internal/test/mutant"
)

// finish has node a finish its log, and returns the keys that a recovery adds to a snapshot with the given cut.
func (c *stoppedCluster) finish(snapshotCut time.Time) (keys []string, finishErr error) {
	n, ctx := c.nodes["a"], c.t.Context()
	n.log.o.Enabled = n.Healthy
	_, finishErr = n.log.Finish(ctx)
	base, err := backup.Open(ctx, c.bucket, "base")
	if err != nil {
		c.t.Fatal(err)
	}
	base.Cut = snapshotCut
	p, err := Open(ctx, c.bucket, Target{Base: base, Cluster: "c"}, nil)
	if err != nil {
		c.t.Fatal(err)
	}
	var mu sync.Mutex
	every := func(int) bool { return true }
	_, err = p.Read(ctx, every, false, func(_ context.Context, _ int, all []backup.Item) error {
		mu.Lock()
		defer mu.Unlock()
		for _, it := range all {
			if key := string(it.Key); key != "base" {
				keys = append(keys, key)
			}
		}
		return nil
	})
	if err := errors.Join(err, p.Gap); err != nil {
		c.t.Fatal(err)
	}
	return keys, finishErr
}

// finishAfterIsolation stops a node that has missed a deletion, and the snapshot after the tombstone was purged.
func finishAfterIsolation(t *testing.T) (err error) {
	synctest.Test(t, func(t *testing.T) {
		c := newStoppedCluster(t)
		c.nodes["a"].accept("deleted", "1")
		time.Sleep(time.Hour)
		c.nodes["a"].accept("new", "1")
		if keys, failed := c.finish(time.Now()); failed != nil || !slices.Equal(keys, []string{"new"}) {
			err = errors.Join(failed, fmt.Errorf("the recovery has the keys %q", keys))
		}
	})
	return err
}

func TestFinishRevivesNoDeletedKey(t *testing.T) {
	if err := finishAfterIsolation(t); err != nil {
		t.Error(err)
	}
}

func TestMutantOfFinishDates(t *testing.T) {
	mutant.Catch(t, `"deleted"`, func() error { return finishAfterIsolation(t) }, "continuous.FinishDates")
}

func TestFinishReportsDamageAndUploadsTheRest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newStoppedCluster(t)
		n := c.nodes["a"]
		n.log.o.Newest = func() time.Time { return time.Time{} } // it has yet to hear of the snapshot
		n.accept("damaged", "1")
		n.accept("sound", "1")
		n.states["damaged"][len(n.states["damaged"])-1] ^= 1
		if keys, err := c.finish(cut); err == nil || !slices.Equal(keys, []string{"sound"}) {
			t.Errorf("the recovery has the keys %q, and Finish has returned %v", keys, err)
		}
	})
}
