package archive

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"kai/node/internal/bucket/generation"
)

func TestEmptiedBucketIsUnavailableUntilItIsAdopted(t *testing.T) {
	simulate(t, 3, func(r *rig) {
		r.interval = time.Hour
		nodes := []*Archiver{r.start(0), r.start(1), r.start(2)}
		r.polls(3)
		r.restorable()
		r.delete("")
		r.polls(auditPolls + 2)
		for _, a := range nodes {
			s := a.Status()
			if s.Newest != nil || !strings.Contains(s.LastError, "kai backup register") || s.Failures == 0 ||
				a.o.Horizon.PurgeAge() >= 0 {
				r.Errorf("after the loss: %+v, purge age %v", s, a.o.Horizon.PurgeAge())
			}
		}
		if n := r.logged(`level=ERROR msg="the bucket is unavailable`); n != len(nodes) {
			r.Errorf("logged %d times", n)
		}
		if written := r.objects(""); len(written) > 0 {
			r.Errorf("the nodes wrote %v", written)
		}

		r.check(nodes[0].o.Generation.Adopt(r.Context()))
		r.polls(4)
		r.restorable()
		for _, a := range nodes {
			if s := a.Status(); s.Newest == nil || s.LastError != "" || a.o.Horizon.PurgeAge() < 0 {
				r.Errorf("after the adoption: %+v", s)
			}
		}
	})
}

// No poll runs here, as none does between a bucket's disappearance and a stop that follows at once.
func TestFinalSnapshotInTheWrongBucketFails(t *testing.T) {
	simulate(t, 1, func(r *rig) {
		a := r.node(0, r.bucket)
		r.check(a.Final(r.Context(), "final-1", immediately))
		r.delete("")
		ctx, cancel := context.WithTimeout(r.Context(), time.Minute)
		defer cancel()
		if err := a.Final(ctx, "final-2", immediately); !errors.Is(err, generation.ErrWrongBucket) {
			r.Errorf("got %v", err)
		}
	})
}
