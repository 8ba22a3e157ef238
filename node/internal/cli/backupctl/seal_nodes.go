package backupctl

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/console"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
)

// settleTimeout is longer than the node's own limit, so that the node's more specific error arrives first.
const settleTimeout = 3 * time.Minute

// gossipDelay is how long gossip may take to report a killed node as dead.
const gossipDelay = 20 * time.Second

// nodeSet sends seal requests to all live nodes of a cluster.
type nodeSet struct {
	ctl     Controller
	cluster string
	live    []console.Node
	down    []string // admin addresses of dead nodes that hold partitions
}

func (c Controller) nodesOf(st console.Status) nodeSet {
	s := nodeSet{ctl: c, cluster: st.Cluster.ID, down: []string{}}
	for _, n := range st.Nodes {
		if n.Alive {
			s.live = append(s.live, n)
		} else if n.Partitions > 0 {
			s.down = append(s.down, n.AdminAddr)
		}
	}
	return s
}

// awaitGossip repeats attempt, which must list the nodes anew, while a node that gossip reports alive does not answer.
// Silence alone does not show that a node is down: its admin port may only be out of reach from here. So the error
// stands if gossip has not changed its mind within patience.
func (c Controller) awaitGossip(ctx context.Context, patience time.Duration, attempt func() error) error {
	silent := func(err error) bool {
		return errors.Is(err, console.ErrUnreachable) && !errors.As(err, new(*StatusError)) && ctx.Err() == nil
	}
	err := attempt()
	if !silent(err) || patience <= 0 {
		return err
	}
	c.Progress.Notef("a node does not answer; waiting up to %s for its peers to report it dead",
		patience.Round(time.Second))
	for end := time.Now().Add(patience); silent(err) && time.Now().Before(end) && beat.Sleep(ctx, pollInterval); {
		err = attempt()
	}
	return err
}

// checkQuorum fails if the nodes that are down could form a write quorum, or if the live ones cannot.
func (s nodeSet) checkQuorum(quorum string) error {
	var n, r, w int
	if _, err := fmt.Sscanf(quorum, "%d:%d:%d", &n, &r, &w); err != nil {
		return fmt.Errorf("cannot parse the cluster's quorum %q: %w", quorum, err)
	}
	q, down := ring.Quorum{N: n, R: r, W: w}, len(s.down)
	if n-down < max(replicas.Write.Size(q, n), replicas.Cover.Size(q, n)) {
		return fmt.Errorf("too many nodes are down (%d): start them, or wait until they are replaced", down)
	}
	return nil
}

func (s nodeSet) states(ctx context.Context) ([]console.Sealing, error) {
	return s.each(ctx, "checking state", s.ctl.Timeout, s.request(""))
}

func (s nodeSet) enter(ctx context.Context, state console.SealState) error {
	_, err := s.each(ctx, "entering state "+string(state), s.ctl.Timeout, s.request(state))
	return err
}

func (s nodeSet) settle(ctx context.Context) error {
	_, err := s.each(ctx, "synchronizing replicas", settleTimeout,
		func(ctx context.Context, c console.Client) (console.Sealing, error) { return c.Settle(ctx, s.cluster) })
	return err
}

func (s nodeSet) reopen(ctx context.Context) error {
	if err := s.enter(ctx, console.SealOpen); err != nil {
		return fmt.Errorf("%w\nthese nodes may still refuse writes: unless the cluster has ended, retry with "+
			"kai backup seal --undo", err)
	}
	return nil
}

// sealedSince returns when each node was sealed, and fails if one is not sealed.
func (s nodeSet) sealedSince(ctx context.Context) (since []time.Time, err error) {
	states, err := s.states(ctx)
	if err != nil {
		return nil, err
	}
	for _, st := range states {
		if st.State != console.SealSet {
			return nil, fmt.Errorf("node %s is %s instead of sealed: check for a concurrent kai backup seal, then "+
				"try again", st.NodeID, st.State)
		}
		since = append(since, st.Since)
	}
	return since, nil
}

type sealRequest func(context.Context, console.Client) (console.Sealing, error)

func (s nodeSet) request(state console.SealState) sealRequest {
	return func(ctx context.Context, c console.Client) (console.Sealing, error) {
		return c.Seal(ctx, s.cluster, state)
	}
}

// each sends a request to all nodes concurrently. It waits for every reply even after a failure, so that a rollback
// does not overtake a request. It also checks who replied: admin listeners on loopback all have the same address.
func (s nodeSet) each(
	ctx context.Context, activity string, timeout time.Duration, send sealRequest,
) ([]console.Sealing, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	task := s.ctl.Progress.Start(activity, "nodes")
	defer task.Finish()
	task.Update(0, int64(len(s.live)))
	replies, errs := make([]console.Sealing, len(s.live)), make([]error, len(s.live))
	var done atomic.Int64
	var requests sync.WaitGroup
	for i, n := range s.live {
		requests.Go(func() {
			reply, err := send(ctx, s.ctl.Client(n.AdminAddr))
			if err == nil && reply.NodeID != n.ID {
				err = fmt.Errorf("node %s replied instead: every node's KAI_ADMIN_LISTEN must be reachable from here",
					reply.NodeID)
			}
			if replies[i] = reply; err != nil {
				errs[i] = fmt.Errorf("node %s at %s: %s: %w", n.ID, n.AdminAddr, activity, err)
			}
			task.Update(done.Add(1), int64(len(s.live)))
		})
	}
	requests.Wait()
	return replies, errors.Join(errs...)
}
