package recovery

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/replication/replicas"
)

// rollCallAge is the age at which calls and answers are deleted. A node looks for such once in tidyEvery.
const rollCallAge, tidyEvery = 48 * time.Hour, time.Hour

// sight is the result of a poll. It is replaced, never modified. Its times are on this node's monotonic clock, so no
// clock skew affects a decision.
type sight struct {
	// Recovery belongs to the node's own generation, or else to the one for which it waits.
	backup.Recovery
	decision *backup.Decision
	member   bool
	// at is when the poll began.
	at time.Time
	// suspected is since when a quorum has been missing, and calling since when the node has called without a failure.
	suspected, calling time.Time
	// called and answered are when each node's object was last seen to change.
	called, answered map[string]time.Time
}

// watcher is the state of watch.
type watcher struct {
	*Recoverer
	failed bool // the last poll
	// unanswered is true if a call has changed since this node last answered.
	unanswered       bool
	tidied, reminded time.Time
	looked           time.Time // for calls, by a poll or by uncalled
}

// watch polls the bucket: it calls, answers, ends the node after a decision, and finds the losses to report.
func (r *Recoverer) watch(ctx context.Context) error {
	w := &watcher{Recoverer: r}
	failures := rate.Sometimes{Interval: time.Minute}
	for {
		w.looked = time.Now()
		err := w.poll(ctx)
		if errors.Is(err, ErrRecovered) {
			return err
		}
		if w.failed = err != nil; w.failed && ctx.Err() == nil && r.o.After > 0 {
			failures.Do(func() { r.o.Logger.Warn("unattended recovery cannot use the bucket", "error", err) })
		}
		for idle := true; idle; idle = w.idle() && (time.Since(w.looked) < r.o.Poll || w.uncalled(ctx)) {
			if !beat.Sleep(ctx, busyPoll) {
				return nil
			}
		}
	}
}

// idle reports whether this node knows of no reason to poll often.
func (w *watcher) idle() bool {
	s := w.sight.Load()
	f, member := w.o.Founded()
	for _, at := range s.called {
		if time.Since(at) < 2*idlePoll {
			return false
		}
	}
	return member && generationOf(f) == s.Generation && !w.failed && s.decision == nil && s.suspected.IsZero() &&
		!w.lacksQuorum(s.Generation, member)
}

// uncalled reports whether one read shows that a poll, with its listing, would find nothing new. A node that was
// paused or has failed polls in any case, because it may have missed a whole roll call.
func (w *watcher) uncalled(ctx context.Context) bool {
	s := w.sight.Load()
	paused := time.Since(w.looked) > 2*w.o.Poll
	if paused || len(*w.losses.Load()) > 0 || time.Since(s.at) > tidyEvery {
		return false
	}
	w.looked = time.Now()
	ctx, cancel := context.WithTimeout(ctx, busyPoll)
	defer cancel()
	b, err := w.bucket(ctx)
	if err != nil {
		return false
	}
	called, err := s.Called(ctx, b)
	return err == nil && !called
}

func (w *watcher) poll(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	last, s := w.sight.Load(), &sight{at: time.Now()}
	g, awaited, err := w.generation(ctx, s)
	if err != nil {
		return err
	}
	b, all, err := w.list(ctx)
	if err != nil {
		return err
	}
	if s.Recovery = find(all, g); last.Generation != g {
		last = new(sight)
	}
	s.called, s.answered = changes(s.Calls, last.Calls, last.called), changes(s.Answers, last.Answers, last.answered)
	if s.decision = last.decision; s.Decided && s.decision == nil {
		d, err := g.Decision(ctx, b)
		if err != nil {
			return err
		}
		s.decision = &d
	}
	if s.decision == nil && awaited && w.lacksQuorum(g, s.member) {
		if s.suspected = last.suspected; s.suspected.IsZero() {
			s.suspected = s.at
		}
	}
	err = errors.Join(w.call(ctx, b, s, last), w.answer(ctx, b, s, last))
	w.sight.Store(s)
	if s.member && s.decision != nil {
		if ended, failed := sealed(ctx, b, g); ended && !w.o.Stopping() {
			return ErrRecovered
		} else if failed != nil {
			return failed
		}
	}
	w.tidy(ctx, b, all)
	return errors.Join(err, w.report(ctx, b, all))
}

// generation returns the node's own generation, or else the registered one. awaited is false if that one is sealed or
// hibernated, so that it needs no recovery.
func (w *watcher) generation(ctx context.Context, s *sight) (g backup.Generation, awaited bool, err error) {
	f, member := w.o.Founded()
	if s.member = member; member {
		if g = generationOf(f); !w.lacksQuorum(g, member) {
			return g, true, nil
		}
	}
	newest, err := w.o.Newest(ctx)
	if err != nil || newest.Phase == generation.Absent || newest.Phase == generation.Sealed {
		return g, false, err
	}
	registered := backup.Generation{Name: newest.Name, Number: newest.Number, Cluster: newest.Cluster}
	if !member {
		g = registered
	}
	return g, g == registered && !newest.Resumable(), nil
}

// lacksQuorum reports whether some partition of g has no quorum in gossip. A node without a slot knows no partition,
// and can only tell that it sees no node with one.
func (r *Recoverer) lacksQuorum(g backup.Generation, member bool) bool {
	live := r.live(g)
	if !member {
		return len(live) == 0
	}
	node := r.o.Node()
	if node == nil {
		return false
	}
	lost := node.Lost()
	return lost.Pending+len(lost.Partitions) > 0 || !r.anyHoldsData(live)
}

// anyHoldsData reports whether one of the nodes has a slot, or they include enough founders to serve every partition
// after their load. Fewer founders do not count, because a load may never end.
func (r *Recoverer) anyHoldsData(nodes []ring.NodeInfo) bool {
	if slices.ContainsFunc(nodes, func(n ring.NodeInfo) bool { return n.Slot >= 0 }) {
		return true
	}
	f, member := r.o.Founded()
	present := func(id ring.NodeID) bool { return includes(nodes, string(id)) }
	lost := func(c ring.Configuration) bool { return !replicas.ReadWrite.Met(f.Quorum, c.Members, present) }
	return member && !slices.ContainsFunc(placement.Configurations(f), lost)
}

// live returns the nodes of g that are alive in gossip.
func (r *Recoverer) live(g backup.Generation) (nodes []ring.NodeInfo) {
	for _, n := range r.o.View().Nodes {
		if n.Alive && n.ClusterID == g.Cluster {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// changes returns when each object was last seen to change. An object that is seen for the first time has just changed.
func changes(written, before, changed map[string]time.Time) map[string]time.Time {
	now := map[string]time.Time{}
	for node, t := range written {
		if earlier, known := before[node]; known && earlier.Equal(t) {
			now[node] = changed[node]
		} else {
			now[node] = time.Now()
		}
	}
	return now
}

// call keeps the roll call going. Silence says nothing about a time in which this node did not reach the bucket: the
// bucket may have failed for all nodes, and they had no call to answer.
func (w *watcher) call(ctx context.Context, b *backup.Bucket, s, last *sight) error {
	if (s.suspected.IsZero() || w.o.After == 0) && (s.decision == nil || !w.working.Load()) {
		return nil
	}
	if err := s.Call(ctx, b, string(w.o.Self)); err != nil {
		return err
	}
	interrupted := w.failed || s.at.Sub(last.at) > busyPoll+stepTimeout
	if s.calling = last.calling; s.calling.IsZero() || interrupted {
		s.calling = time.Now()
	}
	return nil
}

func (w *watcher) answer(ctx context.Context, b *backup.Bucket, s, last *sight) error {
	for node, at := range s.called {
		w.unanswered = w.unanswered || !at.Equal(last.called[node])
	}
	if !w.unanswered || !s.member {
		return nil
	}
	err := s.Answer(ctx, b, string(w.o.Self))
	w.unanswered = err != nil
	return err
}

func sealed(ctx context.Context, b *backup.Bucket, g backup.Generation) (bool, error) {
	seal, err := generation.SealOf(ctx, b, g.Name, g.Number)
	return seal != nil && seal.Cluster == g.Cluster, err
}

// tidy deletes the objects of past roll calls.
func (w *watcher) tidy(ctx context.Context, b *backup.Bucket, all []backup.Recovery) {
	if time.Since(w.tidied) < tidyEvery {
		return
	}
	w.tidied = time.Now()
	for _, r := range all {
		_ = r.DropRollCall(ctx, b, w.o.Wall().Add(-rollCallAge)) // a bucket may forbid deletions
	}
}
