package slow

import (
	"context"
	"time"

	"kai/node/internal/base/ring"
)

const (
	topic = "slow"
	// A node is slow while minJudges peers have complained within complaintValid. It keeps at most maxJudges.
	minJudges, maxJudges = 2, 8
	complaintValid       = 5 * time.Second
	// A conclusion outlasts its evidence by minHold. A relapse within maxHold doubles that time, up to maxHold.
	minHold, maxHold = 10 * time.Second, 5 * time.Minute
	// Clients suffer if for sufferAfter they wait longer than sufferFloor, and sufferFactor times as long as those of
	// minJudges peers.
	sufferAfter, sufferFloor, sufferFactor = 3 * time.Second, 10 * time.Millisecond, 4
)

// complaint tells a node that the sender keeps avoiding it. Releases exchange it, so its fields never change.
type complaint struct {
	From ring.NodeID `json:"from"`
	// Delay is the mean round trip of the sender's earlier complaints.
	Delay time.Duration `json:"delay_ns"`
	// Distance is the shortest of those round trips. The rest of Delay was spent waiting.
	Distance time.Duration `json:"distance_ns"`
	// Clients is the mean latency of the sender's own clients, or 0 if it has none.
	Clients time.Duration `json:"clients_ns"`
}

// receipt answers a complaint.
type receipt struct {
	// Declined says that the node has enough judges.
	Declined bool `json:"declined,omitempty"`
}

type received struct {
	complaint
	at time.Time
}

func (d *Detector) receive(_ context.Context, c complaint) (receipt, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, known := d.own.complaints[c.From]; !known && len(d.own.complaints) >= maxJudges {
		return receipt{Declined: true}, nil
	}
	d.own.complaints[c.From] = received{c, time.Now()}
	return receipt{}, nil
}

// conclusion is a condition that outlasts its evidence.
type conclusion struct {
	holds bool
	hold  time.Duration
	until time.Time // when it ends, or last ended
}

func (c *conclusion) update(now time.Time, evident bool) {
	if evident {
		if now.Sub(c.until) > maxHold {
			c.hold = minHold
		} else if !c.holds {
			c.hold = min(2*c.hold, maxHold)
		}
		c.until = now.Add(c.hold)
	}
	c.holds = now.Before(c.until)
}

// verdict is what a node concludes about itself from the complaints of its peers.
type verdict struct {
	complaints      map[ring.NodeID]received
	slow, suffering conclusion
	delayed         time.Time // the clients have waited too long ever since
}

// update applies the current complaints. clients is the mean latency of this node's clients. Slow peers are no judges,
// because a starved node also sees its healthy peers as lagging.
func (v *verdict) update(now time.Time, clients time.Duration, slowPeers map[ring.NodeID]bool) {
	judges, faster := 0, 0
	for id, c := range v.complaints {
		if now.Sub(c.at) > complaintValid || slowPeers[id] {
			delete(v.complaints, id)
			continue
		}
		if judges++; v.wait(clients, c.complaint) > max(sufferFloor, sufferFactor*c.Clients) {
			faster++
		}
	}
	v.slow.update(now, judges >= minJudges)
	if faster < minJudges {
		v.delayed = time.Time{}
	} else if v.delayed.IsZero() {
		v.delayed = now
	}
	v.suffering.update(now, faster >= minJudges && (v.suffering.holds || now.Sub(v.delayed) >= sufferAfter))
}

// wait estimates how long this node's clients wait, for comparison with those of one judge.
func (v *verdict) wait(clients time.Duration, c complaint) time.Duration {
	switch queued := c.Delay - c.Distance; {
	case c.Clients == 0: // nothing shows that the same requests would be faster there
		return queued
	case clients == 0 && v.suffering.holds: // a load balancer has removed the clients
		return c.Delay
	default:
		return max(clients, queued)
	}
}
