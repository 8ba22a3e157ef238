package timekeeper

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/query"
)

const (
	topic = "clock"
	// pollTimeout also bounds the error of a reading.
	pollTimeout = time.Second
	// sample is how many peers a poll asks first.
	sample = 6
)

// reading is a node's answer. Its times are nanoseconds since the Unix epoch, or 0 while the node does not know them.
type reading struct {
	System  time.Duration `json:"system"`
	Agreed  time.Duration `json:"agreed,omitempty"`
	Cluster time.Duration `json:"cluster,omitempty"`

	at time.Duration // when it arrived, by clock.Now
}

// poll is what the witnesses have answered.
type poll struct {
	readings []reading
	alone    bool
}

func (k *Keeper) answer(context.Context, struct{}) (reading, error) {
	s, now := k.current.Load(), clock.Now()
	r := reading{System: sinceEpoch(k.o.System())}
	if s.checked {
		r.Agreed = s.agreedAt(now)
	}
	if !s.blank {
		r.Cluster = s.clusterAt(now)
	}
	return r, nil
}

// poll asks a sample of the witnesses, and all of them unless that confirms the agreed time.
func (k *Keeper) poll(ctx context.Context) poll {
	peers, alone := k.o.Witnesses()
	p := poll{alone: alone}
	if len(peers) > sample {
		rand.Shuffle(len(peers), func(i, j int) { peers[i], peers[j] = peers[j], peers[i] })
		k.ask(ctx, &p, peers[:sample])
		s := k.update(func(*state) {})
		if t, ok := s.majority(p); ok && agree(t, s.agreed) {
			return p
		}
		peers = peers[sample:]
	}
	k.ask(ctx, &p, peers)
	return p
}

func (k *Keeper) ask(ctx context.Context, p *poll, peers []ring.NodeID) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	readings, errs := make([]reading, len(peers)), make([]error, len(peers))
	var asking sync.WaitGroup
	for i, id := range peers {
		asking.Go(func() {
			sent := clock.Now()
			readings[i], errs[i] = query.Probe[reading](ctx, k.o.Queries, id, topic, struct{}{})
			readings[i].at = clock.Now()
			if readings[i].at-sent > pollTimeout { // this process was paused
				errs[i] = query.ErrTimeout
			}
		})
	}
	asking.Wait()
	for i, err := range errs {
		if err == nil {
			p.readings = append(p.readings, readings[i])
		}
	}
}
