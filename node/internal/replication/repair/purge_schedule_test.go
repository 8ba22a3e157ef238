package repair

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// grave is a replica with one tombstone, which goes when it is purged.
type grave struct {
	graves
	died             time.Time
	confirms, purged bool
	scans            int
}

func (g *grave) Dead(_ ring.Partition, _ []byte, age time.Duration, _ int) (message.Dead, error) {
	g.scans++
	if wait := time.Until(g.died.Add(age)); g.purged {
		return message.Dead{Due: -1}, nil
	} else if wait > 0 {
		return message.Dead{Due: wait}, nil
	}
	b := record.Ballot{Epoch: 1, Stamp: 7}
	return message.Dead{Items: message.AppendDead(nil, []byte("key"), b), Count: 1, Fence: b, Due: -1}, nil
}

// newGrave returns a tombstone of now, and a repairer whose newest snapshot has the given cut; zero for none.
func newGrave(cut *time.Time) (*grave, *Repairer) {
	g := &grave{died: time.Now(), confirms: true}
	g.answer = func(q *message.Request) message.Reply {
		if g.purged = g.purged || !q.Digest; !g.confirms {
			return message.Reply{Status: message.OK, Items: []byte{0}}
		}
		return message.Reply{Status: message.OK, Items: []byte{1}}
	}
	return g, newRepairer(Options{
		Self: "a", Partitions: 1, Timeout: time.Minute, Local: g, Logger: slog.New(slog.DiscardHandler),
		Peer: func(ring.NodeID) Replica { return &g.scripted },
		PurgeAge: func() time.Duration {
			if cut.IsZero() {
				return -1
			}
			return max(10*time.Minute, time.Since(*cut))
		},
	})
}

func TestOldSnapshotDoesNotPostponePurging(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cut := time.Now()
		time.Sleep(30 * 24 * time.Hour)
		g, r := newGrave(&cut)
		if n := purgeFor(t, r, &g.scans, time.Hour); g.purged || n > 1 {
			t.Fatalf("before a new snapshot: purged %v, %d scans", g.purged, n)
		}
		cut = time.Now()
		if purgeFor(t, r, &g.scans, time.Minute); !g.purged {
			t.Error("not purged after a new snapshot")
		}
	})
}

func TestBacklogNamesTheObstacle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var cut time.Time
		g, r := newGrave(&cut)
		want := func(obstacle Obstacle, overdue int) {
			t.Helper()
			b := r.Backlog(time.Hour)
			if b.Obstacle != obstacle || b.Overdue != overdue || b.Lag > time.Hour != (overdue > 0) {
				t.Errorf("%+v, want %d partitions overdue because of %q", b, overdue, obstacle)
			}
		}
		purgeFor(t, r, &g.scans, 50*time.Minute)
		want("", 0)
		purgeFor(t, r, &g.scans, time.Hour)
		want(NoSnapshot, 1)

		cut = g.died.Add(-time.Minute)
		purgeFor(t, r, &g.scans, time.Minute)
		want(OldSnapshot, 1)

		r.skipPurge(0, MemberAway)
		want(MemberAway, 1)

		cut, g.confirms = time.Now(), false
		if n := purgeFor(t, r, &g.scans, 24*time.Hour); n > 16 {
			t.Errorf("%d scans in a day for a record that is never confirmed", n)
		}
		want(Unconfirmed, 1)

		cut, g.confirms = time.Now(), true
		purgeFor(t, r, &g.scans, 11*time.Minute)
		want("", 0)
	})
}
