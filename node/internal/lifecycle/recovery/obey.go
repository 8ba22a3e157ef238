package recovery

import (
	"context"
	"time"

	"golang.org/x/time/rate"

	"kai/node/internal/base/beat"
)

// lookEvery is the interval at which the result of the last poll is examined.
const lookEvery = time.Second

// obey ends the node once its generation's recovery is decided, and then uploads what it holds. It is apart from watch
// because it waits for the disk, and the node must keep answering meanwhile.
func (r *Recoverer) obey(ctx context.Context) {
	failures := rate.Sometimes{Interval: time.Minute}
	for beat.Sleep(ctx, lookEvery) {
		s := r.sight.Load()
		if !s.member || s.decision == nil {
			continue
		}
		uploaded, err := r.handOver(ctx, s)
		if uploaded {
			break
		}
		if err != nil && ctx.Err() == nil {
			failures.Do(func() {
				r.o.Logger.Error("cannot upload this node's data for the unattended recovery, which waits for it; "+
					"to give that data up, stop this node", "error", err)
			})
			beat.Sleep(ctx, busyPoll)
		}
	}
}

func (r *Recoverer) handOver(ctx context.Context, s *sight) (uploaded bool, err error) {
	if err := r.o.End(ctx); err != nil {
		return false, err
	}
	node := r.o.Node()
	if _, uploaded = s.Uploaded[string(r.o.Self)]; uploaded || node == nil {
		return uploaded, nil
	}
	era, err := node.Upload(ctx, s.decision.From)
	if err != nil {
		return false, err
	}
	b, err := r.bucket(ctx)
	if err == nil {
		err = s.MarkUploaded(ctx, b, string(r.o.Self), era)
	}
	return err == nil, err
}
