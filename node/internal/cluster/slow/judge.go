package slow

import (
	"context"
	"errors"
	"hash/crc32"
	"math/bits"
	"math/rand/v2"
	"slices"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/clock"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/query"
	"kai/node/internal/replication/pace"
)

const (
	// A peer becomes a suspect when it was avoided in suspectFrom of the last window samples, and is cleared below
	// suspectUntil.
	window, suspectFrom, suspectUntil = 32, 24, 16
	// halfTraffic is the spread at which pace.Node.Avoided means that at least half of the traffic avoids a node.
	halfTraffic = 128
	// maxSuspects bounds the peers that a node complains to at once.
	maxSuspects = 16
	// complaintInterval is the mean pause between complaints. declinedInterval follows one that was not needed.
	complaintInterval, declinedInterval = 500 * time.Millisecond, 30 * time.Second
)

// observed is the recent history of a node that has been avoided.
type observed struct {
	avoided     uint32 // one bit for each sample
	complaining bool   // a goroutine runs complain
}

func (o *observed) count() int { return bits.OnesCount32(o.avoided) }

// isSuspect reports whether this node still complains about a peer. d.mu is held.
func (d *Detector) isSuspect(o *observed) bool {
	return o.complaining && o.count() >= suspectUntil && !d.abstains
}

// sample records which nodes are avoided now. d.mu is held.
func (d *Detector) sample(nodes []*pace.Node) {
	for id, o := range d.peers {
		if o.avoided <<= 1; !d.alive[id] { // a node that returns starts with a clean record
			o.avoided = 0
		}
		if o.avoided == 0 && !o.complaining {
			delete(d.peers, id)
		}
	}
	now, lagging := clock.Now(), 0
	for _, n := range nodes {
		if d.alive[n.ID] && n.Avoided(now, halfTraffic) {
			if d.peers[n.ID] == nil {
				d.peers[n.ID] = &observed{}
			}
			d.peers[n.ID].avoided |= 1
		}
		if o := d.peers[n.ID]; o != nil && o.count() >= suspectUntil {
			lagging++
		}
	}
	d.abstains = 2*lagging >= len(nodes)
}

// newSuspects returns the peers to start complaining to. d.mu is held.
func (d *Detector) newSuspects() map[ring.NodeID]*observed {
	suspects, room := map[ring.NodeID]*observed{}, maxSuspects
	for _, o := range d.peers {
		if o.complaining {
			room--
		}
	}
	for id, o := range d.peers {
		if o.count() >= suspectFrom && !o.complaining && id != d.o.Self && !d.abstains && len(suspects) < room {
			o.complaining, suspects[id] = true, o
		}
	}
	return suspects
}

// complain sends complaints to a peer until it is cleared. Their round trips measure what its clients wait for before
// it can start a clock. The pauses vary, so that they do not fall into step with a periodic stall.
func (d *Detector) complain(ctx context.Context, id ring.NodeID, o *observed) {
	random := rand.New(rand.NewPCG(uint64(crc32.ChecksumIEEE([]byte(d.o.Self))), 0))
	answered := false
	for c := (complaint{From: d.o.Self}); d.renew(o, &c); {
		sent := time.Now()
		answer, err := query.Probe[receipt](ctx, d.o.Queries, id, topic, c)
		took := time.Since(sent)
		c.Delay += (took - c.Delay) / 8
		if err == nil && (!answered || took < c.Distance) {
			c.Distance, answered = took, true
		}
		pause := complaintInterval
		if answer.Declined || errors.Is(err, query.ErrUnsupported) {
			pause = declinedInterval
		}
		if !beat.Sleep(ctx, pause/2+time.Duration(random.Int64N(int64(pause)))) {
			return
		}
	}
}

// renew updates a complaint, and reports whether its reason persists.
func (d *Detector) renew(o *observed, c *complaint) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	c.Clients, o.complaining = d.clients.mean(), d.isSuspect(o)
	return o.complaining
}

// Suspects returns the peers that this node has avoided for most of the last seconds, sorted.
func (d *Detector) Suspects() (ids []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for id, o := range d.peers {
		if d.isSuspect(o) {
			ids = append(ids, string(id))
		}
	}
	slices.Sort(ids)
	return ids
}

// Avoided returns the share of the last seconds for which this node has avoided a node.
func (d *Detector) Avoided(id ring.NodeID) float64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	if o := d.peers[id]; o != nil {
		return float64(o.count()) / window
	}
	return 0
}
