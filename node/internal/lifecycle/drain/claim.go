package drain

import (
	"context"
	"fmt"
	"time"

	"kai/node/internal/bucket/generation"
	"kai/node/internal/cluster"
)

// A claim for the old disks ends a hibernation, and a request cannot be taken back once it is sent. A stop that read
// the bucket just before the claim arrived would report a hibernation that empty nodes can no longer resume. So a node
// stores its claim and states it in surveys, and a stop trusts no hibernation that has such a claim.

// claimMeta is the last hibernation that this disk has claimed, in decimal. The request may outlive the process.
const claimMeta = "wake claim"

// wakeClaim is an attempt to claim a hibernation for the old disks.
type wakeClaim struct {
	number uint32
	sent   time.Time
}

// claimWake claims a hibernation for the old disks, unless the node is stopping.
func (d *Drainer) claimWake(ctx context.Context, c *Cluster, number uint32) error {
	d.mu.Lock()
	stopping := d.Stopping()
	if !stopping {
		d.claim.Store(&wakeClaim{number, time.Now()})
	}
	d.mu.Unlock()
	if stopping {
		return errPostponed
	}
	if err := cluster.PutMeta(ctx, c.Meta, claimMeta, fmt.Append(nil, number)); err != nil {
		return fmt.Errorf("cannot store the claim of hibernation %d: %w", number, err)
	}
	return c.Hibernations.Wake(ctx, number)
}

// restoreClaim takes over the claim of the previous process. One that cannot be read counts as made.
func (d *Drainer) restoreClaim(c *Cluster) {
	number, _ := c.Gate.Suspended()
	if stored, err := c.Meta.Meta(claimMeta); number != 0 && (err != nil || string(stored) == fmt.Sprint(number)) {
		d.claim.Store(&wakeClaim{number, time.Now()})
	}
}

// waking reports whether this node's claim on its current hibernation may have reached the bucket, or still can.
func (d *Drainer) waking() bool {
	claim := d.claim.Load()
	return claim != nil && claim.number == d.suspension() && time.Since(claim.sent) < 2*bucketTimeout
}

// noteDecisions keeps what a read of the bucket has shown for good. A slower read may still return an earlier state.
func (d *Drainer) noteDecisions(g generation.State) {
	if g.Superseded() {
		d.takenOver.Store(true)
	} else if g.Hibernation > 0 {
		d.noteWoken(g.Hibernation - 1)
	}
}

func (d *Drainer) noteWoken(number uint32) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.woken.Store(max(d.woken.Load(), number))
}

// hibernated is Drainer.hibernated for a stop, which must also be sure that no claim ends the hibernation.
func (s *stop) hibernated() bool {
	return s.Drainer.hibernated() && (s.suspension() > s.woken.Load() || s.takenOver.Load())
}

// finishWake repeats a claim that this node or a peer has under way, so that the stop knows the outcome and can begin
// the next hibernation. A stop that cannot hibernate leaves the claim alone, because it may yet fail.
func (s *stop) finishWake(ctx context.Context) error {
	number := s.suspension()
	claimed := s.waking()
	for _, a := range s.risk.answers {
		claimed = claimed || a.waking && a.joined == number
	}
	if !claimed {
		return nil
	}
	s.noteWoken(number)
	if !s.wantsHibernation() {
		return nil
	}
	return s.supervise(ctx, func(ctx context.Context) error {
		return s.retry(ctx, "cannot finish the resume that the stop has interrupted; retrying", func() error {
			return s.c.Hibernations.Wake(ctx, number)
		})
	})
}
