package slow

import (
	"context"
	"time"

	"kai/node/ring"
)

const (
	topic = "slow"
	// A node is slow while minJudges peers have complained within complaintValid. It keeps at most maxJudges.
	minJudges, maxJudges = 2, 8
	complaintValid       = 5 * time.Second
	// The verdict outlasts the complaints by minHold. A relapse within maxHold doubles that time, up to maxHold.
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

// verdict is what a node concludes about itself from the complaints of its peers.
type verdict struct {
	complaints map[ring.NodeID]received
	slow       bool
	hold       time.Duration
	until      time.Time // the end of the current or the last verdict
	// The clients have waited too long ever since delayed. After sufferAfter, suffering is set until the verdict ends:
	// a load balancer then removes the clients, and with them some of the evidence.
	delayed, suffering time.Time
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
		if judges++; max(clients, c.Delay) > max(sufferFloor, sufferFactor*c.Clients) {
			faster++
		}
	}
	if judges >= minJudges {
		if now.Sub(v.until) > maxHold {
			v.hold = minHold
		} else if !v.slow {
			v.hold = min(2*v.hold, maxHold)
		}
		v.until = now.Add(v.hold)
	}
	switch v.slow = now.Before(v.until); {
	case !v.slow:
		v.delayed, v.suffering = time.Time{}, time.Time{}
	case faster < minJudges:
		v.delayed = time.Time{}
	case v.delayed.IsZero():
		v.delayed = now
	case v.suffering.IsZero() && now.Sub(v.delayed) >= sufferAfter:
		v.suffering = now
	}
}
