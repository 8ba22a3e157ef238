package repair

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
)

const (
	// purgeLead is how many records a round purges for each new key that will need a purge, if it has to hurry.
	purgeLead = 2
	// maxPurgers bounds the partitions that a node purges at a time. Each takes one of a member's disk goroutines.
	maxPurgers = 8
)

// purgeLoop runs rounds until ctx ends. It is apart from the passes, whose comparisons are slow on a saturated node.
func (r *Repairer) purgeLoop(ctx context.Context) {
	for awaitsSnapshot := false; ctx.Err() == nil; {
		r.awaitRound(ctx, awaitsSnapshot)
		awaitsSnapshot = r.purgeAll(ctx)
	}
}

// awaitRound waits until a pass has looked at partitions, or for a third of the pause between passes. A node that has
// just started purges as soon as it has found a snapshot, because it may not be up for long.
func (r *Repairer) awaitRound(ctx context.Context, awaitsSnapshot bool) {
	for next := time.Now().Add(r.o.Pause / 3); ; {
		select {
		case <-ctx.Done():
			return
		case <-r.looked:
			return
		case <-beat.Next(backPoll):
		}
		if !time.Now().Before(next) || awaitsSnapshot && r.o.PurgeAge() > 0 {
			return
		}
	}
}

// purgeRound goes through the partitions once. It rests after each page, unless clients add keys almost as fast as it
// removes them. It then stops resting and takes on more partitions at a time, at the expense of the clients' writes.
type purgeRound struct {
	r    *Repairer
	full bool  // see Options.Full
	born int64 // Local.Born at the start

	next           atomic.Int64 // the first partition that no purger has taken
	purged         atomic.Int64 // records that were listed
	hurried        atomic.Bool
	awaitsSnapshot atomic.Bool
	owed           atomic.Int64 // rest that was too short to be taken, in nanoseconds

	helpers atomic.Int32
	helping sync.WaitGroup
}

func (r *Repairer) newRound() *purgeRound {
	born, _ := r.o.Local.Born()
	return &purgeRound{r: r, full: r.o.Full(), born: born}
}

// purgeAll runs one round, and reports whether it could not purge for lack of a snapshot.
func (r *Repairer) purgeAll(ctx context.Context) (awaitsSnapshot bool) {
	w := r.newRound()
	for w.visitNext(ctx) {
	}
	w.helping.Wait()
	return w.awaitsSnapshot.Load()
}

// visitNext purges the next partition if that is due, and reports whether there was one.
func (w *purgeRound) visitNext(ctx context.Context) bool {
	r, next := w.r, w.next.Add(1)-1
	if next >= int64(r.o.Partitions) || ctx.Err() != nil {
		return false
	}
	p := ring.Partition(next)
	c, last := r.o.Configuration(p), r.looks.of(p)
	away := func(id ring.NodeID) bool { return id != r.o.Self && !r.o.Peer(id).Healthy() }
	switch {
	case !c.Has(r.o.Self):
		r.endPurging(p)
	case !r.stays(c):
		r.skipPurge(p, Moving)
	case last.epoch != c.Epoch: // the local sums may be unknown
	case last.failed:
		r.skipPurge(p, Failing)
	case slices.ContainsFunc(c.Members, away):
		r.skipPurge(p, MemberAway)
	default:
		if err := w.purge(ctx, p, c, last.lasting); err != nil {
			r.o.Logger.Debug("purge failed", "partition", p, "error", err)
		}
	}
	return true
}

// rest follows a page that took so long. Each of a partition's members purges a like share of the keys that they hold.
// A scan that finds little never hurries, because that would free no space.
func (w *purgeRound) rest(ctx context.Context, page *message.Dead, members int, worked time.Duration) {
	r := w.r
	purged := w.purged.Add(int64(page.Count))
	born, _ := r.o.Local.Born()
	needed := purgeLead * (born - w.born) / int64(members)
	hurried := needed > purged && page.Count > page.Records/(2*purgeShare)
	w.hurried.Store(hurried)
	if hurried {
		w.addHelper(ctx)
		return
	}
	ratio := r.o.Rest
	if page.More { // what is not purged is read, kept and copied
		ratio = (ratio + 2) / 3
	}
	if owed := time.Duration(w.owed.Add(int64(ratio) * int64(worked))); owed >= leastRest {
		sleep(ctx, min(time.Duration(w.owed.Swap(0)), maxRest))
	}
}

// addHelper has one more goroutine purge partitions for as long as the round must hurry.
func (w *purgeRound) addHelper(ctx context.Context) {
	if w.helpers.Add(1) >= maxPurgers {
		w.helpers.Add(-1)
		return
	}
	w.helping.Go(func() {
		defer w.helpers.Add(-1)
		for w.hurried.Load() && w.visitNext(ctx) {
		}
	})
}

// lastLook is what the passes have last found out about a partition.
type lastLook struct {
	epoch  uint32 // 0 before the first look
	failed bool   // the local sums are unknown
	// differing has the leaves in which a member differed from this one. lasting says that one of them did so in the
	// pass before too, which a write in flight hardly explains.
	differing message.LeafSet
	lasting   bool
}

// looks passes those results from the passes to the purge rounds.
type looks struct {
	mu    sync.Mutex
	parts []lastLook
}

func (l *looks) of(p ring.Partition) lastLook {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.parts[p]
}

func (l *looks) note(p ring.Partition, epoch uint32, failed bool, differing []int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := lastLook{epoch: epoch, failed: failed}
	for _, leaf := range differing {
		now.differing.Add(leaf)
		now.lasting = now.lasting || l.parts[p].differing.Has(leaf)
	}
	l.parts[p] = now
}
