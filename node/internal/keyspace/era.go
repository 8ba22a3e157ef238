package keyspace

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/cenkalti/backoff/v5"

	"kai/node/internal/mutant"
	"kai/node/message"
	"kai/node/record"
	"kai/node/ring"
)

// In an upgraded cluster, flush_all starts a new era instead of deleting keys: see "Flushing" in docs/consistency.md.
// Every operation exchanges its era with a quorum, so one get in each partition both finds the latest era and puts a
// new one into effect.

const (
	// probeBatch is how many partitions are probed at once.
	probeBatch = 512
	// registerPatience bounds the attempts to update the flush register.
	registerPatience = 12 * time.Second
	// eraTimeout bounds a request for a replica's era or its copy of the register.
	eraTimeout = 2 * time.Second
)

// Eras is the node's coordinator.
type Eras interface {
	Era() uint32
	EnterEra(uint32)
}

func (c *Cluster) era() uint32 {
	if c.Eras == nil {
		return 0
	}
	return c.Eras.Era()
}

func (k *Keyspace) usesEras(c *Cluster) bool {
	return c != nil && c.Eras != nil && (k.opts.Upgraded() || c.era() > 0)
}

// flushByEra is FlushAll in an upgraded cluster.
func (k *Keyspace) flushByEra(ctx context.Context, c *Cluster, delay time.Duration) error {
	if delay <= 0 {
		return k.startEra(ctx, c, nil)
	}
	due := k.opts.Wall().Add(delay).Truncate(time.Microsecond)
	// The watcher must know whose clock the due time is by before it can find the flush in the register.
	k.watcher.received(due)
	_, err := k.updateCutoff(ctx, func(old record.Cutoff) record.Cutoff {
		return record.Cutoff{Era: max(old.Era, c.era()), Delay: delay, Due: due}
	})
	if err != nil {
		return fmt.Errorf("flush_all may not be scheduled: %w", err)
	}
	return k.notePending(ctx, c, record.Cutoff{Delay: delay, Due: due})
}

// startEra flushes and cancels any pending flush. A delayed flush passes isPending, which must accept the register's
// value; an immediate one passes nil.
func (k *Keyspace) startEra(ctx context.Context, c *Cluster, isPending func(record.Cutoff) bool) error {
	// The register alone could be behind, after its partition was recovered.
	if err := k.probeAll(ctx, c); err != nil {
		return fmt.Errorf("flush_all not started: %w", err)
	}
	latest := c.era()
	if latest == math.MaxUint32 {
		return errors.New("the cluster has been flushed too often: seal it and start its next generation")
	}
	// From this write on, any node that reads the register completes the flush.
	cutoff, err := k.updateCutoff(ctx, func(old record.Cutoff) record.Cutoff {
		switch {
		case isPending == nil:
		case !isPending(old):
			return old
		case old.Era < latest: // a recovery has brought back a flush that already ran or was cancelled
			return record.Cutoff{Era: latest}
		}
		return record.Cutoff{Era: max(old.Era, latest+1)}
	})
	if err == nil && cutoff.Era > latest {
		c.Eras.EnterEra(cutoff.Era)
		if !mutant.Disables(k.opts.Without, RuleEveryPartition) {
			err = k.probeAll(ctx, c)
		}
	}
	if err != nil {
		return fmt.Errorf("flush_all incomplete: %w", err)
	}
	return nil
}

// updateCutoff applies change to the flush register atomically and returns the result. change must be idempotent,
// because it is repeated after an unknown outcome. A write that is still in flight then fails on its cas token.
func (k *Keyspace) updateCutoff(ctx context.Context, change func(record.Cutoff) record.Cutoff) (record.Cutoff, error) {
	s := k.Session()
	defer s.Close()
	execute := func(op record.Op) record.Result {
		var results [1]record.Result
		op.Key = flushRegister
		s.Execute([]record.Op{op}, results[:])
		return results[0]
	}
	return backoff.Retry(ctx, func() (next record.Cutoff, err error) {
		if _, err := k.writable(); err != nil {
			return next, backoff.Permanent(err)
		}
		result := execute(record.Op{Kind: record.Get})
		if result.Status == record.Found || result.Status == record.NotFound {
			old := record.ParseCutoff(result.Value)
			if next = change(old); next.Era == old.Era && next.Due.Equal(old.Due) {
				return next, nil
			}
			write := record.Op{Kind: record.CompareAndSwap, CAS: result.CAS, Value: next.Encode()}
			if result.Status == record.NotFound {
				write.Kind = record.Add
			}
			if result = execute(write); result.Status == record.Stored {
				return next, nil
			}
		}
		return next, fmt.Errorf("cannot update the flush register (%s %s): check kai status, then try again",
			result.Status, result.Detail)
	}, backoff.WithMaxElapsedTime(registerPatience), backoff.WithBackOff(&backoff.ExponentialBackOff{
		InitialInterval: 2 * time.Millisecond, Multiplier: 2, MaxInterval: time.Second,
	}))
}

// probeAll runs a get in every partition. Afterwards this node knows every era that was in effect anywhere before,
// and the era that it knew before is in effect everywhere.
func (k *Keyspace) probeAll(ctx context.Context, c *Cluster) error {
	s := k.Session()
	defer s.Close()
	r := retrier{keys: k, execute: s.Execute, tries: registerTries}
	for first := 0; first < c.Partitions; first += probeBatch {
		ops := make([]record.Op, min(probeBatch, c.Partitions-first))
		for i := range ops {
			ops[i] = record.Op{Kind: record.Get, Key: c.probeKey(ring.Partition(first + i))}
		}
		err := r.decide(ctx, ops, func(_ record.Op, result record.Result, _ bool) error {
			if result.Status != record.NotFound {
				return fmt.Errorf("a partition cannot be read (%s %s): check kai status", result.Status, result.Detail)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// probeKey returns an internal key of p that is never written.
func (c *Cluster) probeKey(p ring.Partition) []byte { return numberedProbe(c.probes()[p]) }

func numberedProbe(n uint32) []byte {
	key := make([]byte, record.MaxKey+1)
	binary.BigEndian.PutUint32(key[copy(key, "probe "):], n)
	return key
}

// findProbes returns, for each partition, the number of a probe key that hashes to it.
func findProbes(partitions int) []uint32 {
	numbers := make([]uint32, partitions)
	for n, left := uint32(1), partitions; left > 0; n++ {
		if p := ring.PartitionOf(ring.Hash(numberedProbe(n)), partitions); numbers[p] == 0 {
			numbers[p] = n
			left--
		}
	}
	return numbers
}

// Era is the latest era that this node knows of.
func (k *Keyspace) Era() uint32 {
	if c := k.cluster.Load(); c != nil {
		return c.era()
	}
	return 0
}

// LearnEra exchanges eras with the members of p. If it succeeds, Era reflects every flush_all that was acknowledged
// before the call. It needs no write quorum, and works on sealed replicas.
func (k *Keyspace) LearnEra(p ring.Partition) error {
	c := k.cluster.Load()
	if c == nil || c.Eras == nil {
		return errors.New("the node is still starting")
	}
	conf := c.Table.Configuration(p)
	replies := make(chan message.Reply, len(conf.Members))
	for _, id := range conf.Members {
		c.ask(id, message.Request{
			Kind: message.Eras, Partition: p, Epoch: conf.Epoch, Era: c.era(), Timeout: eraTimeout,
		}, replies)
	}
	needed := len(conf.Members) - c.Quorum.For(len(conf.Members)).W + 1
	for range conf.Members {
		reply := <-replies
		c.Eras.EnterEra(reply.LaterEra)
		if reply.Status == message.OK || reply.Status == message.Unsupported { // an earlier build stays in era 0
			if needed--; needed == 0 {
				return nil
			}
		}
	}
	return fmt.Errorf("too few replicas of partition %d reported the latest flush_all", p)
}
