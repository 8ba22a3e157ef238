package keyspace

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// flush_all starts a new era instead of deleting keys: see "Eras" in DESIGN.md.
// Every operation exchanges its era with a quorum, so one get in each partition both finds the latest era and puts a
// new one into effect.

const (
	// probeBatch is how many partitions are probed at once.
	probeBatch = 512
	// registerPatience bounds the attempts to update the flush register.
	registerPatience = 12 * time.Second
	// eraTimeout bounds a request for a replica's era or its copy of the register.
	eraTimeout = 2 * time.Second
	// flushWindow bounds the time from choosing a flush's era to the reply.
	flushWindow = 8 * time.Second
	// cutoffMargin is how long after a flush its timed era ends. It covers flushWindow, and versions that are ahead
	// because of another node's clock (maxSkew) and its hybrid time (two seconds).
	cutoffMargin = flushWindow + maxSkew + 2*time.Second
	// maxEraLead is how far a burst of flushes may extend cutoffMargin.
	maxEraLead = 5 * time.Second
)

// Eras is the node's coordinator.
type Eras interface {
	Era() uint32
	EnterEra(uint32)
}

func (c *Cluster) era() uint32 { return c.Eras.Era() }

// FlushAll removes every key, now or after delay, and cancels any delayed flush that is pending in the cluster.
func (k *Keyspace) FlushAll(ctx context.Context, delay time.Duration) error {
	return k.AnnouncedFlush(ctx, delay, func() {})
}

// AnnouncedFlush is FlushAll with a call of announce before anything is removed. Later writes already wait by then, so
// a slow announcement does not let the flush remove them.
func (k *Keyspace) AnnouncedFlush(ctx context.Context, delay time.Duration, announce func()) error {
	lift := func() {}
	if delay <= 0 {
		lift = k.barrier.raise(k.opts.RequestTimeout)
	}
	defer lift()
	announce()
	c := k.cluster.Load()
	if c == nil {
		return fmt.Errorf("flush_all not started: %w", cluster.ErrNotBootstrapped)
	}
	if err := k.flushByEra(ctx, c, delay); err != nil || delay > 0 {
		return err
	}
	lift() // the flush is in effect, so writes need not wait for the reply
	return k.awaitNearestReaders(ctx, c)
}

// flushByEra starts the next era, or schedules it.
func (k *Keyspace) flushByEra(ctx context.Context, c *Cluster, delay time.Duration) error {
	delay = max(delay, 0)
	now, checked := k.flushClock()
	if delay > 0 && !checked {
		return errors.New("flush_all not started: " + whyUnchecked)
	}
	due := now.Add(delay).Truncate(time.Microsecond)
	// The register alone could be behind, after its partition was recovered.
	if err := k.probeAll(ctx, c); err != nil {
		return fmt.Errorf("flush_all not started: %w", err)
	}
	era, err := k.nextEra(ctx, c, due)
	if err != nil {
		return fmt.Errorf("flush_all not started: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, flushWindow)
	defer cancel()
	cutoff, err := k.updateCutoff(ctx, c, true, func(old record.Cutoff) record.Cutoff {
		switch {
		case delay == 0:
			return record.Cutoff{Era: max(old.Era, era), Sequence: old.Sequence}
		case old.Due.Equal(due):
			return old
		}
		current := max(old.Era, c.era())
		return record.Cutoff{Era: current, Delay: delay, Due: due, Next: max(era, current+1)}
	})
	if err == nil {
		k.update(c, func(s *flushState) {
			if s.Due.Equal(due) {
				s.at = due // the due time is by this node's clock
			}
		})
		err = k.publish(ctx, c, cutoff)
	}
	if err != nil {
		return fmt.Errorf("flush_all incomplete: %w", err)
	}
	return nil
}

// nextEra returns the era for a flush that is due at the given time. It follows a probe of all partitions.
func (k *Keyspace) nextEra(ctx context.Context, c *Cluster, due time.Time) (uint32, error) {
	latest := c.era()
	if latest == math.MaxUint32 {
		return 0, errors.New("the cluster has been flushed too often: seal it and start its next generation")
	}
	heard, err := k.broadcast(ctx, c, false)
	if err != nil {
		return 0, err
	}
	// The median corrects this node's clock if it is far behind, and ignores one other clock that is far ahead.
	now := c.Horizon()
	slices.SortFunc(heard.horizons, time.Time.Compare)
	if n := len(heard.horizons); n > 0 && heard.horizons[n/2].After(now) {
		now = heard.horizons[n/2]
	}
	cutoff := now.Add(max(0, due.Sub(k.opts.Wall())) + cutoffMargin)
	// Each flush takes one era, so a burst of them runs ahead of the clock. The pause keeps that lead bounded.
	if latest > record.EraAfter(cutoff.Add(maxEraLead)) && !beat.Sleep(ctx, record.EraUnit) {
		return 0, ctx.Err()
	}
	return max(record.EraAfter(cutoff), latest+1), nil
}

// publish makes a chosen value of the register known to a write quorum of every partition.
func (k *Keyspace) publish(ctx context.Context, c *Cluster, cutoff record.Cutoff) error {
	if cutoff.Sequence > 0 {
		if _, err := k.broadcast(ctx, c, true); err != nil {
			return err
		}
	}
	if cutoff.Delay > 0 {
		return nil
	}
	return k.probeAll(ctx, c)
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
	if c == nil {
		return errors.New("the node is still starting")
	}
	conf := c.Table.Configuration(p)
	request := message.Request{Kind: message.Eras, Partition: p, Epoch: conf.Epoch, Era: c.era(), Timeout: eraTimeout}
	needed := replicas.Cover.Size(c.Quorum, len(conf.Members))
	for _, reply := range replicas.AskEach(context.Background(), c.Peers, conf.Members, request) {
		if c.Eras.EnterEra(reply.LaterEra); reply.LaterEra > c.era() { // beyond the limit, which an exchange may raise
			if k.confirm(c, eraTimeout, p); reply.LaterEra > c.era() {
				continue
			}
		}
		if reply.Status == message.OK {
			if needed--; needed == 0 {
				return nil
			}
		}
	}
	return fmt.Errorf("too few replicas of partition %d reported the latest flush_all", p)
}

// NeverFlushed reports whether the cluster has neither run nor scheduled a flush_all, nor inherited a pending one. If
// the node has just started, it asks the members of p.
func (k *Keyspace) NeverFlushed(p ring.Partition) bool {
	c := k.cluster.Load()
	if c == nil {
		return false
	}
	k.flushes.mu.Lock()
	confirmed := !k.flushes.confirmed.IsZero()
	k.flushes.mu.Unlock()
	if !confirmed && !k.confirm(c, eraTimeout, p) {
		return false
	}
	s := k.flushes.get()
	return s.Delay == 0 && s.Sequence == 0 && c.era() == 0
}
