package continuous

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
)

// restartedLog returns the Log of a node that has just started on h's bucket, and where it requires a snapshot.
func (h *history) restartedLog() (l *Log, required *time.Time) {
	required = new(time.Time)
	return New(Options{
		Cluster: "c", Partitions: h.partitions, Newest: func() time.Time { return cut },
		Bucket:          func(context.Context) (*backup.Bucket, error) { return h.bucket, nil },
		RequireSnapshot: func(gapEnd time.Time) { *required = gapEnd },
	}), required
}

// hear delivers vouched receipts for all partitions.
func hear(l *Log, to int) {
	for p := range ring.Partition(l.o.Partitions) {
		l.learn([]receipt{{Partition: p, Mark: mark{Logged: at(to).UnixNano(), Point: at(to).UnixNano()}}}, true)
	}
}

func TestRestartedNodeVerifiesTheLog(t *testing.T) {
	const long = verifyBatch + 100
	for name, c := range map[string]struct {
		claimed, missing int // the ends of the last round, and of one that the bucket lacks
		point            int
		snapshot         time.Time
	}{
		"whole":                   {claimed: 9, point: 9},
		"gap":                     {claimed: 9, missing: 4, point: 3, snapshot: at(4)},
		"continues elsewhere":     {claimed: 9, missing: 9, point: 8},
		"gap in the second batch": {claimed: long, missing: long - 5, point: long - 6, snapshot: at(long - 5)},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHistory(t)
				for to := 1; to <= c.claimed; to++ {
					if to != c.missing {
						h.log(to-1, to, nil)
					}
				}
				l, required := h.restartedLog()
				hear(l, c.claimed)
				if !l.RecoveryPoint().Equal(cut) || l.LimitPurge(time.Second) > 0 {
					t.Errorf("the node relies on %v before it has read the log", l.RecoveryPoint())
				}
				_, err := l.verify(t.Context(), cut)
				whole := c.missing == 0
				if (err == nil) != whole || !l.RecoveryPoint().Equal(at(c.point)) || !required.Equal(c.snapshot) {
					t.Errorf("recovery point %v, snapshot after %v, error %v", l.RecoveryPoint(), required, err)
				}
				hear(l, c.claimed+1)
				if trusts := l.RecoveryPoint().Equal(at(c.claimed + 1)); trusts != whole {
					t.Errorf("the next receipt counts: %t", trusts)
				}
			})
		})
	}
}
