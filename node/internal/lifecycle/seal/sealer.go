package seal

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cenkalti/backoff/v7"
	"golang.org/x/sync/errgroup"

	"kai/node/console"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
)

// settleConcurrency is how many partitions Settle compares at once.
const settleConcurrency = 8

// Seal implements web.Sealer.
func (s *Seal) Seal(ctx context.Context, clusterID string, state console.SealState) (console.Sealing, error) {
	c, err := s.memberOf(clusterID)
	if err == nil && state != "" {
		if err = s.permit(ctx, c, state); err == nil {
			err = s.transition(ctx, state)
		}
	}
	return *s.current.Load(), err
}

// permit checks an operator's request against the bucket.
func (s *Seal) permit(ctx context.Context, c *Cluster, state console.SealState) error {
	if c.Ended == nil {
		return errors.New("this node has no bucket: set KAI_BACKUP_URL")
	}
	if _, ok := states[state]; !ok {
		return fmt.Errorf("unknown state %q: must be open, quiet, sealed or ended", state)
	}
	reopens := state == console.SealOpen || state == console.SealQuiet && s.State() == console.SealSet
	if !reopens && state != console.SealEnded {
		return nil
	}
	switch ended, err := c.Ended(ctx); {
	case err != nil:
		return fmt.Errorf("cannot check the bucket for a seal: %w", err)
	case ended && reopens:
		return errEnded(c)
	case !ended && !reopens:
		return fmt.Errorf("the bucket has no seal of cluster %s: run kai backup seal", c.Founding.ClusterID)
	}
	return nil
}

// Settle implements web.Sealer.
func (s *Seal) Settle(ctx context.Context, clusterID string) (console.Sealing, error) {
	now := *s.current.Load()
	c, err := s.memberOf(clusterID)
	if err != nil {
		return now, err
	}
	if now.State != console.SealQuiet {
		return now, fmt.Errorf("this node is %s, not quiet", now.State)
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(settleConcurrency)
	for p := range ring.Partition(c.Founding.Partitions) {
		group.Go(func() error { return c.settle(ctx, p) })
	}
	return now, group.Wait()
}

// settle returns when the local replica of p is identical to all others that answer.
func (c *Cluster) settle(ctx context.Context, p ring.Partition) error {
	retry := backoff.ExponentialBackOff{InitialInterval: 20 * time.Millisecond, Multiplier: 2, MaxInterval: time.Second}
	for {
		diverged, err := c.Level(ctx, p)
		if err == nil && diverged == 0 {
			return nil
		}
		if !beat.Sleep(ctx, retry.NextBackOff()) {
			return fmt.Errorf("replicas of partition %d have not converged (%d leaves differ): %w",
				p, diverged, errors.Join(err, ctx.Err()))
		}
	}
}

func (s *Seal) memberOf(clusterID string) (*Cluster, error) {
	c := s.cluster.Load()
	switch {
	case c == nil || c.Loading != nil && c.Loading():
		return nil, cluster.ErrNotBootstrapped
	case c.Founding.ClusterID != clusterID:
		return nil, fmt.Errorf("this node belongs to cluster %s, not %s", c.Founding.ClusterID, clusterID)
	}
	return c, nil
}
